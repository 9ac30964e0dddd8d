import { execFile } from 'node:child_process'
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { type StartedNode, startNode } from '../../support/nodes.ts'

const run = promisify(execFile)
const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))

describe.runIf(process.platform === 'linux')('a host app', () => {
  let dir = ''
  let coordinator: StartedNode
  const nodes: StartedNode[] = []

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-e2e-'))
    for (const name of ['bin', 'mine']) await mkdir(join(dir, name))
    await mkdir(join(dir, 'greet/app'), { recursive: true })
    await writeFile(
      join(dir, 'greet/manifest.json'),
      JSON.stringify({ name: 'greet', version: '1.0', platform: 'host', platform_config: { programs: ['greet-them'] } })
    )
    await writeFile(join(dir, 'greet/app/main.sh'), 'greet-them < "$TASK_DIR/data.bin" > "$TASK_RESULTS_DIR/greeting"')
    await writeFile(join(dir, 'name.txt'), 'Ada')
    const { peerId } = await loadIdentity(join(dir, 'mine'))
    nodes.push((coordinator = await startNode('coordinator', join(dir, 'c'), ['--own', peerId, '--log-level', 'warn'])))
    const peers = coordinator.addresses.flatMap(address => ['--peer', address])
    const env = { PATH: `${join(dir, 'bin')}:${process.env['PATH'] ?? ''}` }
    const own = ['--own', coordinator.peerId, '--name', 'desk']
    nodes.push(
      ...(await Promise.all([
        startNode('worker', join(dir, 'mine'), ['--log-level', 'warn', ...own, ...peers], env),
        // This worker trusts the coordinator, but is not one of its own workers.
        startNode('worker', join(dir, 'theirs'), ['--log-level', 'warn', '--own', coordinator.peerId, ...peers], env)
      ]))
    )
  })

  afterAll(async () => {
    await Promise.all(nodes.map(async node => await node.stop('SIGKILL')))
    await rm(dir, { recursive: true, force: true })
  })

  const nightshift = async (...args: string[]): Promise<string> =>
    (await run(process.execPath, [MAIN, ...args, '--data', coordinator.dataDir], { cwd: dir })).stdout

  it('stalls on a missing program, and runs on an own worker once it is installed', async () => {
    const id = (await nightshift('job', 'run', '--app', 'greet', '--input', 'name.txt', '--id-only')).trim()
    await vi.waitFor(
      async () => {
        const why = await nightshift('job', 'explain', id)
        expect(why).toContain('machine desk has no greet-them: ')
        expect(why).toContain('NOT_OWN_MACHINE')
      },
      { timeout: 30_000, interval: 500 }
    )
    await writeFile(join(dir, 'bin/greet-them'), '#!/bin/sh\necho "hello $(cat)"\n', { mode: 0o755 })
    await nightshift('job', 'wait', id)
    await nightshift('job', 'get', id, '--out', 'greetings')
    expect(await readFile(join(dir, 'greetings/outputs/greeting'), 'utf8')).toBe('hello Ada\n')
  })
})
