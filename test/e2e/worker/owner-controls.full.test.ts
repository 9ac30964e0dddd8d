import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { HASHER } from '../../support/hasher.ts'
import { Api, ended, type StartedNode } from '../../support/nodes.ts'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'
import { compileWat, pushWasm } from '../../support/wasm.ts'

const run = promisify(execFile)
const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))
/** The hasher with so many rounds that a chunk takes seconds. */
const LONG = HASHER.replace('(i32.const 200))))', '(i32.const 3000000))))')
/** Changes take effect within 2 s. The rest is slack for a loaded machine. */
const WAIT = { timeout: 60_000, interval: 50 }

describe('owner controls', () => {
  const nodes = nodesOfEachTest()
  let coordinator: StartedNode
  let worker: StartedNode
  let jobs: Api
  let owner: Api

  beforeEach(async () => {
    coordinator = await start('coordinator', 'c', [])
    await writeSettings({})
    await simulateMachine({})
    worker = await start('worker', 'w', [
      ...coordinator.addresses.flatMap(address => ['--peer', address]),
      '--slots',
      '1',
      '--config',
      join(nodes.dir, 'owner.json'),
      '--simulate',
      join(nodes.dir, 'seen.json')
    ])
    jobs = await Api.of(coordinator.dataDir)
    owner = await Api.of(worker.dataDir)
  })

  async function start(role: 'coordinator' | 'worker', name: string, args: readonly string[]): Promise<StartedNode> {
    return await nodes.start(role, name, ['--log-level', 'info', ...args])
  }

  /** Sets the simulated machine state. Default: owner away, no other load, mains power. */
  const simulateMachine = async (seen: object): Promise<void> => {
    await replace('seen.json', JSON.stringify({ inputIdleMs: 10_000_000, otherLoad: 0, onBattery: false, ...seen }))
  }
  /** Tasks get normal priority. With the default, other tests would starve them beyond their timeout. */
  const writeSettings = async (settings: object): Promise<void> => {
    await replace('owner.json', JSON.stringify({ nice: 0, ...settings }))
  }
  async function replace(file: string, text: string): Promise<void> {
    await writeFile(join(nodes.dir, `${file}.new`), text)
    await rename(join(nodes.dir, `${file}.new`), join(nodes.dir, file))
  }

  async function submit(chunks: number): Promise<string> {
    const app = await pushWasm(jobs, 'long-hasher', await compileWat(LONG))
    const input = await jobs.upload(new Uint8Array(chunks * 1000))
    const { id } = (await jobs.submit({
      name: 'hashes',
      app,
      partitioner: 'bytes',
      assembler: 'concat',
      files: [{ path: 'input.bin', ...input }],
      params: { partitioner: { size: 1000 }, app: {}, assembler: { output: 'hashes.bin' } },
      config: { replicas: 1, estimate: 5, taskTimeout: 600 }
    })) as { id: string }
    return id
  }

  const state = async (): Promise<[string, string | undefined]> => {
    const status = (await owner.call('GET', '/v1/computing/status')) as { state: string; reason?: { code: string } }
    return [status.state, status.reason?.code]
  }
  const waitForTask = async (): Promise<void> => {
    await vi.waitFor(async () => {
      expect(((await owner.call('GET', '/v1/computing/status')) as { running: unknown[] }).running).toHaveLength(1)
    }, WAIT)
  }
  const explained = async (id: string): Promise<string> =>
    JSON.stringify(await jobs.call('GET', `/v1/computing/jobs/${id}/explain`))

  it('pause suspends a task, is reported on both nodes, and resumes without a rerun', async () => {
    const id = await submit(1)
    await vi.waitFor(
      () => {
        expect(computing(worker)).toBe(true)
      },
      { timeout: 60_000, interval: 10 }
    )
    await owner.call('POST', '/v1/owner/pause', { release: false })
    await vi.waitFor(() => {
      expect(stopped(worker)).toBeGreaterThan(0)
      // Idle runners are stopped too, so also check that none is computing.
      expect(computing(worker)).toBe(false)
    }, WAIT)
    expect(await state()).toEqual(['suspended', 'OWNER_PAUSED'])
    await vi.waitFor(async () => {
      expect(await explained(id)).toContain('paused by its owner')
    }, WAIT)
    await owner.call('POST', '/v1/owner/resume')
    const job = (await jobs.waitFor(id, ended, 240_000)) as { state: string; executions: number }
    expect(job).toMatchObject({ state: 'COMPLETED', executions: 1 })
  })

  it('pause --release hands the chunk to another worker without a strike', async () => {
    const id = await submit(1)
    await waitForTask()
    const { stdout } = await run(process.execPath, [MAIN, 'node', 'pause', '1h', '--release', '--data', worker.dataDir])
    expect(stdout).toMatch(/suspended, until .* \(in (59 min|1 h)/)
    // it joins only now, so that it cannot win the first auction
    const other = await start(
      'worker',
      'other',
      coordinator.addresses.flatMap(address => ['--peer', address])
    )
    const job = (await jobs.waitFor(id, ended, 240_000)) as { state: string }
    expect(job.state).toBe('COMPLETED')
    const { machines: views } = (await jobs.call('GET', '/v1/computing/machines')) as {
      machines: { peer: string; strikes: number; accepted: number }[]
    }
    expect(views.find(({ peer }) => peer === worker.peerId)).toMatchObject({ strikes: 0, accepted: 0 })
    expect(views.find(({ peer }) => peer === other.peerId)).toMatchObject({ accepted: 1 })
  })

  it('a pause survives a restart', async () => {
    await owner.call('POST', '/v1/owner/pause', { release: false })
    await worker.stop('SIGKILL')
    worker = await start('worker', 'w', [
      ...coordinator.addresses.flatMap(address => ['--peer', address]),
      '--config',
      join(nodes.dir, 'owner.json')
    ])
    owner = await Api.of(worker.dataDir)
    await vi.waitFor(async () => {
      expect(await state()).toEqual(['suspended', 'OWNER_PAUSED'])
    }, WAIT)
  })

  it('the worker reacts to machine state and settings, and reports the reason', async () => {
    const becomes = async (expected: [string, string | undefined]): Promise<void> => {
      await vi.waitFor(async () => {
        expect(await state()).toEqual(expected)
      }, WAIT)
    }
    await becomes(['ready', undefined])
    await simulateMachine({ onBattery: true })
    await becomes(['suspended', 'ON_BATTERY'])
    await simulateMachine({ otherLoad: 90 })
    await becomes(['suspended', 'OTHER_LOAD'])
    await simulateMachine({})
    await becomes(['ready', undefined])
    await writeSettings({ whenInUse: 'pause' })
    await simulateMachine({ inputIdleMs: 1000 })
    await becomes(['suspended', 'MACHINE_IN_USE'])
    await writeSettings({ onBattery: 'run', traffic: { gib: 1, days: 7 } })
    await simulateMachine({ onBattery: true, trafficBytes: 2 ** 31 })
    await becomes(['suspended', 'TRAFFIC_QUOTA'])
    await simulateMachine({ onBattery: true, trafficBytes: 2 ** 30 })
    await becomes(['finishing', 'TRAFFIC_QUOTA'])
    await writeSettings({ inUse: { cpu: 99 }, idle: { cpu: 90 } })
    await vi.waitFor(() => {
      expect(worker.log()).toMatch(/inUse\.cpu.*idle\.cpu.*contradict/)
    }, WAIT)
    expect(await state()).toEqual(['finishing', 'TRAFFIC_QUOTA'])
    const yesterday =
      ['monday', 'tuesday', 'wednesday', 'thursday', 'friday', 'saturday', 'sunday'].at(
        (new Date().getUTCDay() + 5) % 7
      ) ?? ''
    await writeSettings({ schedule: { timeZone: 'UTC', hours: { [yesterday]: ['08:00-09:00'] } } })
    await becomes(['suspended', 'OUTSIDE_HOURS'])
    await writeSettings({ coordinators: { deny: [coordinator.peerId] } })
    await simulateMachine({})
    await becomes(['ready', undefined])
    await vi.waitFor(async () => {
      const { coordinators } = (await owner.call('GET', '/v1/computing/status')) as {
        coordinators: { rejection?: { code: string } }[]
      }
      expect(coordinators[0]?.rejection?.code).toBe('OWNER_DENIES')
    }, WAIT)
  })

  it('settings are validated before they are saved', async () => {
    const config = async (...args: readonly string[]): Promise<string> =>
      (
        await run(process.execPath, [
          MAIN,
          'config',
          ...args,
          '--data',
          worker.dataDir,
          '--config',
          join(nodes.dir, 'owner.json')
        ])
      ).stdout
    expect(await config('set', 'inUse.cpu', '25')).toBe('inUse.cpu  25  (was 50)\n')
    await expect(config('set', 'idle.cpu', '10')).rejects.toMatchObject({
      stderr: expect.stringMatching(/NS_E_CONFIG.*"inUse\.cpu" \(25\) and "idle\.cpu" \(10\) contradict/) as string
    })
    expect(await config('list')).toMatch(/idle {2}\{"cpu":90/)
    expect(await config('unset', 'inUse.cpu')).toBe('inUse.cpu  50  (was 25)\n')
  })
})

function descendants({ process: { pid } }: StartedNode): readonly number[] {
  const children = (parent: number): number[] => {
    try {
      return readFileSync(`/proc/${parent}/task/${parent}/children`, 'utf8')
        .trim()
        .split(' ')
        .filter(child => child !== '')
        .map(Number)
        .flatMap(child => [child, ...children(child)])
    } catch {
      return []
    }
  }
  return children(pid ?? 0)
}

function readProc(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8')
  } catch {
    return ''
  }
}

/** Counts the node's stopped descendants. */
function stopped(node: StartedNode): number {
  return descendants(node).filter(pid => readProc(pid, 'stat').includes(') T ')).length
}

/** Whether the app itself is running: a WebAssembly runner is runnable and has used over 0.6 s of CPU. */
function computing(node: StartedNode): boolean {
  return descendants(node).some(pid => {
    const stat = readProc(pid, 'stat')
    return (
      readProc(pid, 'cmdline').includes('wasm-runner.js') &&
      !readProc(pid, 'cmdline').startsWith('bwrap') &&
      / R /.test(stat) &&
      Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[11]) > 60
    )
  })
}
