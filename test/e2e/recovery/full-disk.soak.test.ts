import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync, rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { startBackgroundNode } from '../../../src/cluster/node-process.ts'
import { freeBytes } from '../../../src/fs/disk-reserve.ts'
import { folder } from '../../support/folder.ts'
import { Api, ended, launch, type StartedNode, startNode } from '../../support/nodes.ts'
import { submitNoops } from '../../support/wasm.ts'
import { LINE_BY_LINE } from '../../upgrade/copy-app.ts'
import { cliOf, ROOT } from '../../upgrade/releases.ts'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { MIB } from '../../../src/model/units.ts'
import type { JobView } from '../../../src/model/job-view.ts'

async function smallDisk(sizeMiB: number): Promise<string> {
  const dir = await folder({})
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${sizeMiB}m,mode=700`, 'tmpfs', dir])
  onTestFinished(() => void execFileSync('umount', ['-l', dir]))
  return dir
}

const waits = ({ log }: StartedNode): number =>
  log().match(/the disk is full, so writes to \S+state wait/g)?.length ?? 0

it.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  'nodes report a full disk, resume once space is freed, and can stop while blocked',
  async () => {
    const dir = await smallDisk(600)
    const coordinator = await startNode('coordinator', `${dir}/coordinator`)
    onTestFinished(async () => await coordinator.stop('SIGKILL'))
    const worker = await startNode('worker', `${dir}/worker`, ['--peer', coordinator.addresses[0] ?? ''])
    onTestFinished(async () => await worker.stop('SIGKILL'))
    const nodes = [coordinator, worker]
    const api = await Api.of(coordinator.dataDir)
    const fillInJob = async (): Promise<string> => {
      const id = await submitNoops(api, 600)
      await api.waitFor(id, job => job.chunks.done > 0, 60_000)
      const before = waits(coordinator)
      // Freeze it: otherwise it sees the disk filling, stops leasing, and may have no write to block on.
      coordinator.process.kill('SIGSTOP')
      // a write that is under way must still find space
      execFileSync('fallocate', ['-l', String((await freeBytes(dir)) - 12 * 1024 ** 2), `${dir}/most`])
      coordinator.process.kill('SIGCONT')
      await vi.waitUntil(() => waits(coordinator) > before, 60_000)
      spawnSync('dd', ['if=/dev/zero', `of=${dir}/rest`, 'bs=1M'])
      return id
    }

    const id = await fillInJob()
    expect((await api.request('POST', `/v1/computing/jobs/${id}/abort`)).status).toBe(507)
    await api.waitFor(id, job => job.reason?.code === 'COORDINATOR_FULL', 60_000)
    for (const name of ['rest', 'most']) rmSync(`${dir}/${name}`)
    expect((await api.waitFor(id, ended, 120_000)).state).toBe('COMPLETED')
    expect(nodes.map(node => node.process.exitCode)).toEqual([null, null])

    await fillInJob()
    await Promise.all(nodes.map(async node => await node.stop()))
  }
)

it.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  'starting a node on a full disk fails instead of hanging',
  async () => {
    const dir = await smallDisk(8)
    await expect(startBackgroundNode('coordinator', dir)).rejects.toMatchObject({ code: 'NS_E_DISK' })
  }
)

it.runIf(process.platform === 'linux').each(['json', 'text'])(
  'nodes keep working if their %s log is on a full disk',
  async format => {
    const dir = await folder({})
    const within = ['sh', '-c', 'exec "$@" 2>/dev/full', 'sh']
    const options = ['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--log-format', format]
    options.push('--log-level', 'debug')
    const coordinator = await launch(within, 'coordinator', `${dir}/coordinator`, options)
    onTestFinished(async () => await coordinator.stop('SIGKILL'))
    const worker = await launch(within, 'worker', `${dir}/worker`, [
      ...options,
      '--peer',
      coordinator.addresses[0] ?? ''
    ])
    onTestFinished(async () => await worker.stop('SIGKILL'))
    const api = await Api.of(coordinator.dataDir)
    expect((await api.waitFor(await submitNoops(api, 3), ended, 180_000)).state).toBe('COMPLETED')
  }
)

it.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  "counts no run of the coordinator against its chunk while the coordinator's disk is low",
  async () => {
    const dir = await smallDisk(600)
    const app = { name: 'large', version: '1.0', entrypoint: 'main.sh', platform: 'host', determinism: 'bitwise' }
    const cwd = await folder({
      'large/manifest.json': app,
      'large/app/main.sh': 'sleep 1; head -c 9000000 /dev/zero | tr "\\0" "$CHUNK_NUMBER" >"$TASK_RESULTS_DIR/out"',
      lines: '1\n2\n3\n'
    })
    const coordinator = await startNode('coordinator', `${dir}/coordinator`)
    onTestFinished(async () => await coordinator.stop('SIGKILL'))
    const api = await Api.of(coordinator.dataDir)
    const options = `${LINE_BY_LINE} --input lines --trust local --retries 0 --data ${coordinator.dataDir}`
    const { id } = (await cliOf(ROOT, cwd)(`job run --app ./large ${options} --detach`)) as { id: string }
    await api.waitFor(id, job => job.executions > 0, 60_000)
    execFileSync('fallocate', ['-l', String((await freeBytes(dir)) - 100 * 1024 ** 2), `${dir}/most`])
    await api.waitFor(id, job => job.reason?.code === 'COORDINATOR_FULL', 60_000)
    // long enough for several tries
    await sleep(8000)
    rmSync(`${dir}/most`)
    expect(await api.waitFor(id, ended, 120_000)).toMatchObject({ state: 'COMPLETED' })
    const { tasks } = await api.call('GET', `/v1/computing/jobs/${id}/tasks`)
    expect((tasks as { reason?: object }[]).flatMap(task => task.reason ?? [])).toEqual([])
  }
)

describe.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  "a disk that fills while a job's input is stored",
  () => {
    async function start() {
      const dir = await smallDisk(600)
      const app = { name: 'count', version: '1.0', entrypoint: 'main.sh', platform: 'host', determinism: 'bitwise' }
      const cwd = await folder({
        'count/manifest.json': app,
        'count/app/main.sh': 'wc -c <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/out"'
      })
      const coordinator = await startNode('coordinator', `${dir}/coordinator`, ['--allow-inner-sources'])
      onTestFinished(async () => await coordinator.stop('SIGKILL'))
      const api = await Api.of(coordinator.dataDir)
      const cli = async (line: string) => (await cliOf(ROOT, cwd)(`${line} --data ${coordinator.dataDir}`)) as JobView
      return {
        api,
        cwd,
        coordinator,
        submit: async (options: string): Promise<string> =>
          (await cli(`job run --app ./count --assembler concat --trust local --detach ${options}`)).id,
        fill: async () => execFileSync('fallocate', ['-l', String((await freeBytes(dir)) - 100 * MIB), `${dir}/most`]),
        /** Returns the bytes that the app has counted. */
        waitOut: async (id: string): Promise<number> => {
          await api.waitFor(id, (job: JobView) => job.reason?.code === 'COORDINATOR_FULL' || ended(job), 60_000)
          // long enough for several tries
          await sleep(5000)
          rmSync(`${dir}/most`)
          expect(await api.waitFor(id, ended, 120_000)).toMatchObject({ state: 'COMPLETED' })
          await cli(`job get ${id} --out got --overwrite`)
          const counts = readFileSync(`${cwd}/got/outputs/result`, 'utf8').trim().split('\n')
          return counts.reduce((sum, count) => sum + Number(count), 0)
        }
      }
    }
    const compressed = (cwd: string, mib: number) =>
      execFileSync('sh', ['-c', `seq -f %01000.0f 1e9 | head -c ${mib}M | gzip -1 >lines.gz`], { cwd })

    it('delays a download, which does not start again', async () => {
      const { submit, fill, waitOut } = await start()
      let downloads = 0
      const serve = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
        response.writeHead(200, { 'content-length': 60 * MIB })
        await new Promise(resolve => response.write(Buffer.alloc(30 * MIB), resolve))
        // a request for the size ends early
        if (request.socket.destroyed || response.destroyed) return
        if (++downloads === 1) await fill()
        response.end(Buffer.alloc(30 * MIB))
      }
      const server = createServer((request, response) => void serve(request, response)).listen(0, '127.0.0.1')
      onTestFinished(() => void server.close())
      await once(server, 'listening')
      const id = await submit(`--input http://127.0.0.1:${(server.address() as AddressInfo).port}/zeros`)
      expect([await waitOut(id), downloads]).toEqual([60 * MIB, 1])
    })

    it('delays the partitioning', async () => {
      const { api, cwd, coordinator, submit, fill, waitOut } = await start()
      compressed(cwd, 250)
      const isPartitioning = async () => (await freeBytes(coordinator.dataDir)) < 560 * MIB
      const submitted = submit('--input lines.gz --partitioner lines --param partitioner.count=30000')
      await vi.waitUntil(isPartitioning, { timeout: 60_000, interval: 5 })
      coordinator.process.kill('SIGSTOP')
      await fill()
      coordinator.process.kill('SIGCONT')
      const id = await submitted
      expect(await api.job(id)).toMatchObject({ state: 'PARTITIONING' })
      expect(await waitOut(id)).toBe(250 * MIB)
    })

    it('fails a job that fills the disk by itself', async () => {
      const { api, cwd, submit } = await start()
      compressed(cwd, 500)
      const id = await submit('--input lines.gz --partitioner lines --param partitioner.count=30000')
      expect(await api.waitFor(id, ended, 120_000)).toMatchObject({ state: 'FAILED', error: { code: 'NS_E_DISK' } })
    })
  }
)
