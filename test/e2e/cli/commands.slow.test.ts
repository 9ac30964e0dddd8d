import { once } from 'node:events'
import { access, mkdir, readdir, readFile, stat, rm, writeFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { CommandFolder, type Ended, until } from '../../support/command.ts'

interface StartedNode {
  readonly pid: number
  readonly peerId: string
  readonly addresses: readonly string[]
}

const GREETING = '\x13/multistream/1.0.0\n'

/** Whether a node negotiates with a local client that knows only its port. */
async function greets(address: string): Promise<boolean> {
  const socket = connect(Number(/\/tcp\/(\d+)/.exec(address)?.[1]), '127.0.0.1')
  try {
    socket.write(GREETING)
    let answer = ''
    for await (const part of socket) {
      answer += (part as Buffer).toString('latin1')
      if (answer.length >= GREETING.length) break
    }
    return answer.startsWith(GREETING)
  } finally {
    socket.destroy()
  }
}

describe('the CLI', () => {
  let folder: CommandFolder
  let dir = ''

  beforeAll(async () => {
    folder = await CommandFolder.make()
    dir = folder.dir
    expect((await nightshift(['app', 'new', 'hello'])).code).toBe(0)
  })
  afterAll(async () => {
    await folder.remove()
  })

  async function nightshift(args: readonly string[], input = ''): Promise<Ended> {
    return await folder.run(args, input)
  }

  it('reports a full disk and leaves no partial key file', async () => {
    expect((await folder.runWithLittleRoom(['app', 'new', 'no-room'], 'said', 0)).stderr).toContain('NS_E_DISK')
    const words = ['key', 'network', '--out', 'full.key']
    expect((await folder.runWithLittleRoom(words, 'said', 0)).code).toBe(1)
    expect((await nightshift(words)).code).toBe(0)
  })

  // Outside the full tier, the README test covers this.
  it('scaffolds an app that runs standalone and on a temporary cluster', async () => {
    const tested = await nightshift(['app', 'test', 'hello', '--input', 'numbers.txt'])
    expect(tested, tested.stderr).toMatchObject({ code: 0 })

    await mkdir(join(dir, 'result'), { mode: 0o700 })
    const ran = await nightshift([
      'job',
      'run',
      '--app',
      'hello',
      '--partitioner',
      'lines',
      '--param',
      'partitioner.count=250',
      '--input',
      'numbers.txt',
      '--out',
      'result',
      '--local-cluster',
      '2',
      '--output',
      'json'
    ])
    expect(ran, ran.stderr).toMatchObject({ code: 0 })
    const report = JSON.parse(ran.stdout) as { state: string; chunks: object; out: string; id: string }
    expect(report).toMatchObject({ state: 'COMPLETED', chunks: { total: 4, done: 4, failed: 0 }, out: 'result' })
    // `lost` appears if a slow attempt was overtaken by its copy.
    const fields = Object.keys(report).filter(field => field !== 'lost')
    expect(fields.sort()).toEqual(['chunks', 'cost', 'coverage', 'id', 'out', 'state'])
    const total = JSON.parse(await readFile(join(dir, 'result', 'total.json'), 'utf8')) as { lines: number }
    expect(total.lines).toBe(1000)
    expect((await nightshift(['receipt', 'verify', 'result.receipt.json', '--outputs', 'result'])).code).toBe(0)
    // The receipt is as private as the output directory next to it.
    expect((await stat(join(dir, 'result.receipt.json'))).mode & 0o077).toBe(0)
    expect(await folder.processes()).toEqual([])
    expect(await readdir(join(dir, 'tmp'))).toEqual([])
  })

  it('reports failures with distinct exit codes and one JSON error object', async () => {
    expect((await nightshift(['job', 'run', '--no-such-flag'])).code).toBe(2)
    expect((await nightshift(['job', 'run'])).code).toBe(2)
    const missing = await nightshift(['job', 'run', '--app', './nowhere', '--output', 'json'])
    expect(JSON.parse(missing.stdout)).toMatchObject({
      state: 'REFUSED',
      error: { code: 'NS_E_INPUT_UNREADABLE', remedy: expect.any(String) as string }
    })
    const alone = await nightshift(['job', 'list'])
    expect(alone).toMatchObject({ code: 1, stdout: '' })
    expect(alone.stderr).toContain('NS_E_NO_COORDINATOR')
    expect(alone.stderr).toContain('what to do:')
    expect(alone.stderr).not.toMatch(/\n\s+at /)
    for (const [code, words] of [
      ['NS_E_NO_COORDINATOR', ['job', 'list']],
      ['NS_E_USAGE', ['job', 'list', '--no-such-flag']],
      ['NS_E_USAGE', ['job', 'list', '--limit', '0']]
    ] as const) {
      expect(JSON.parse((await nightshift([...words, '--output', 'json'])).stdout)).toMatchObject({
        error: { code, message: expect.any(String) as string, remedy: expect.any(String) as string }
      })
    }

    await nightshift(['app', 'new', 'broken'])
    await rm(join(dir, 'broken', 'template.json'))
    await writeFile(join(dir, 'broken', 'app', 'main.py'), "raise SystemExit('no cheese')\n")
    const failed = await nightshift(
      ['job', 'run', '--app', 'broken', '--input', '-', '--local-cluster', '1', '--output', 'json'],
      'data\n'
    )
    expect(failed.code).toBe(3)
    const report = JSON.parse(failed.stdout) as { id: string; error: { message: string } }
    expect(report).toMatchObject({ state: 'FAILED', error: { code: 'NS_E_CHUNK_FAILED' } })
    expect(report.error.message).toContain('no cheese')
    expect(failed.stderr).toContain(`chunk 0 is saved in job-${report.id}`)
    // The chunk is saved automatically, so it must be private.
    expect((await stat(join(dir, `job-${report.id}`))).mode & 0o077).toBe(0)
    await writeFile(join(dir, 'broken', 'manifest.json'), '{ "name": ')
    expect((await nightshift(['app', 'validate', 'broken'])).code).toBe(2)
  })

  it('starts, uses, restarts and removes a cluster', async () => {
    const up = await nightshift(['cluster', 'up', '--workers', '1', '--output', 'json'])
    expect(up, up.stderr).toMatchObject({ code: 0 })
    expect((await nightshift(['cluster', 'up'])).stderr).toContain('runs already')
    const { coordinator, workers } = JSON.parse(up.stdout) as { coordinator: StartedNode; workers: StartedNode[] }
    for (const { addresses } of [coordinator, ...workers]) expect(await greets(addresses[0] ?? '')).toBe(false)
    expect((await nightshift(['app', 'push', 'hello'])).stdout).toContain('hello@')
    const detached = await nightshift(['job', 'run', '--app', 'hello', '--input', 'numbers.txt', '--id-only'])
    const id = detached.stdout.trim()
    expect(id).toMatch(/^j-[a-z2-7]{16}$/)
    const followed = await nightshift(['job', 'logs', id, '--follow'])
    expect(followed.code).toBe(0)
    const described = JSON.parse(
      (await nightshift(['job', 'describe', id.slice(0, 10), '--output', 'json'])).stdout
    ) as { state: string }
    expect(described.state).toBe('COMPLETED')
    const got = await nightshift(['job', 'get', id, '--out', 'got', '--output', 'json'])
    expect(got.code).toBe(0)
    expect((await readdir(join(dir, 'got'))).sort()).toEqual(['logs', 'outputs', 'receipt.json'])
    const wallet = JSON.parse((await nightshift(['wallet', 'balance', '--output', 'json'])).stdout) as {
      ledger: { balanced: boolean }
    }
    expect(wallet.ledger.balanced).toBe(true)
    expect((await nightshift(['wallet', 'transactions'])).stdout).toContain('opening-balance')

    process.kill(coordinator.pid, 'SIGKILL')
    await until(async () => !(await folder.processes()).includes(coordinator.pid))
    const status = await nightshift(['cluster', 'status'])
    expect([status.code, status.stderr]).toEqual([1, expect.stringContaining('start again with their jobs and ledger')])
    const again = await nightshift(['cluster', 'up', '--workers', '1', '--output', 'json'])
    expect(again, again.stderr).toMatchObject({
      code: 0,
      stdout: expect.stringContaining(coordinator.peerId) as string
    })
    expect(await folder.processes()).toHaveLength(2)
    expect((await nightshift(['job', 'describe', id, '--output', 'json'])).stdout).toContain('COMPLETED')

    expect((await nightshift(['cluster', 'down'])).code).toBe(0)
    expect(await folder.processes()).toEqual([])
    await expect(access(join(dir, 'cluster'))).rejects.toThrow()
  })

  it('cleans up a temporary cluster whose owner is killed', async () => {
    await nightshift(['app', 'new', 'sleeper'])
    await rm(join(dir, 'sleeper', 'template.json'))
    await writeFile(join(dir, 'sleeper', 'app', 'main.py'), 'import time\ntime.sleep(60)\n')
    const late = await nightshift([
      'job',
      'run',
      '--app',
      'sleeper',
      '--input',
      'numbers.txt',
      '--local-cluster',
      '1',
      '--timeout',
      '1',
      '--output',
      'json'
    ])
    expect(late.code).toBe(124)
    expect(JSON.parse(late.stdout)).toMatchObject({
      state: 'CANCELLED',
      error: { code: 'NS_E_ABORTED', message: expect.stringContaining('1 s are over') as string }
    })
    const owner = folder.start(['job', 'run', '--app', 'sleeper', '--input', 'numbers.txt', '--local-cluster', '1'])
    await until(async () => (await folder.processes()).length >= 2, 60_000)
    owner.kill('SIGKILL')
    await once(owner, 'close')
    await until(async () => (await folder.processes()).length === 0)
    const folders = join(dir, 'data', 'throw-away')
    expect(await readdir(folders)).toHaveLength(1)

    const next = await nightshift([
      'job',
      'run',
      '--app',
      'hello',
      '--input',
      'numbers.txt',
      '--local-cluster',
      '1',
      '--out',
      'again'
    ])
    expect(next, next.stderr).toMatchObject({ code: 0 })
    expect([...(await readdir(folders)), ...(await readdir(join(dir, 'tmp')))]).toEqual([])
  })
})
