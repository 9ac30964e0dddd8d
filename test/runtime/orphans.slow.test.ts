import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { describe, expect, it, vi } from 'vitest'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { ControlGroups } from '../../src/runtime/programs/control-groups.ts'
import { ensureSnapshot } from '../../src/runtime/python/memory-snapshot.ts'
import { killOrphanedSandboxes } from '../../src/runtime/sandbox/bubblewrap.ts'
import { detectIsolation, sandboxCommand } from '../../src/runtime/sandbox/isolation.ts'
import { RunnerProcess, startRunner } from '../../src/runtime/sandbox/runner-process.ts'
import { seccompFilter } from '../../src/runtime/sandbox/seccomp.ts'
import { deadline } from '../../src/util/deadline.ts'
import { cacheDir, hostTask, run } from './support/tasks.ts'

const isolations =
  (await detectIsolation()) === 'namespaces' ? (['namespaces', 'process'] as const) : (['process'] as const)

describe.skipIf(process.platform !== 'linux').each(isolations)('runners under isolation %s', isolation => {
  it('end when the node is killed with kill -9', async () => {
    const mark = `--stack-trace-limit=${1_000_000 + process.pid * 10 + (isolation.length % 10)}`
    const command = await sandboxCommand({ kind: 'wasm-runner', isolation, nodeFlags: [mark] })
    const filter = seccompFilter('runner')?.toString('base64') ?? ''
    const parent = spawn(
      process.execPath,
      [fileURLToPath(new URL('./fixtures/parent.mjs', import.meta.url)), JSON.stringify({ ...command, filter })],
      { stdio: ['ignore', 'pipe', 'inherit'] }
    )
    const gone = new Promise(resolve => parent.once('exit', resolve))
    try {
      await new Promise(resolve => parent.stdout.once('data', resolve))
      expect(processes(mark).length).toBeGreaterThan(0)
    } finally {
      parent.kill('SIGKILL')
      await gone
    }
    await vi.waitUntil(() => processes(mark).length === 0)
  })

  it.each(['wasm-runner', 'python-runner'] as const)('block on stdin instead of polling: %s', async kind => {
    const mark = `--stack-trace-limit=${2_000_000 + process.pid * 10 + (isolation.length % 10)}`
    const files =
      kind === 'wasm-runner' ? [] : [await ensureSnapshot(cacheDir, isolation, new AbortController().signal)]
    const runner = await startRunner(
      await sandboxCommand({ kind, isolation, nodeFlags: [mark], args: ['serve'], files }),
      () => undefined
    )
    try {
      const pids = processes(mark)
      expect(pids.length).toBeGreaterThan(0)
      for (const pid of pids) expect(blocks(pid), 'a read of its stdin waits').toBe(true)
    } finally {
      runner.kill()
      await runner.exited
    }
  })
})

const hasGroups = (await ControlGroups.open()) !== undefined

describe.runIf(hasGroups && isolations.length > 1)('a paused program whose node is killed with kill -9', () => {
  it('is killed at the next start, even in a frozen cgroup', async () => {
    const mark = `600.${process.pid}`
    const url = (path: string): string => JSON.stringify(new URL(path, import.meta.url).href)
    const script = `const { createHostExecutor } = await import(${url('../../src/runtime/host/host-executor.ts')})
      const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
      const content = Buffer.from('exec sleep ${mark}')
      const task = ${JSON.stringify({ ...hostTask(''), input: { directory: 'TASK_DIR', files: [] } })}
      const gate = { isOpen: true, onChange: tell => (process.stdin.once('data', () => {
        gate.isOpen = false
        tell()
      }), () => {}) }
      const bundle = [{ path: 'main.sh', size: content.length, content }]
      await executor.run({ ...task, bundle }, { signal: new AbortController().signal, gate })`
    const node = spawn(process.execPath, ['--input-type=module', '-e', script], {
      stdio: ['pipe', 'ignore', 'inherit']
    })
    const gone = once(node, 'exit')
    try {
      const pid = await vi.waitUntil(() => processes(mark)[0], 60_000)
      node.stdin.write('pause')
      await vi.waitUntil(() => isFrozen(pid))
    } finally {
      node.kill('SIGKILL')
      await gone
    }
    await (await createHostExecutor({ isolation: 'namespaces', slots: 1 })).close()
    await vi.waitUntil(() => processes(mark).length === 0)
  })
})

describe.skipIf(process.platform !== 'linux')('containers of an engine', () => {
  it('are removed after kill -9 of their node, but not after a clean exit', async () => {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    const socket = join(dir, 'engine')
    const asked: string[] = []
    const engine = createServer(({ method = '', url = '' }, answer) => {
      asked.push(`${method} ${decodeURIComponent(url)}`)
      answer.end(method === 'GET' ? '[{ "Id": "c0ffee" }]' : '')
    }).listen(socket)
    const guard = new URL('../../src/runtime/containers/engine.ts', import.meta.url).href
    const start = async (then: string): Promise<ChildProcess> => {
      const script = `const { guardContainers } = await import(${JSON.stringify(guard)})
        const end = guardContainers(${JSON.stringify(socket)}, 'mark')
        ${then}
        process.stdout.write('on')`
      const node = spawn(process.execPath, ['--input-type=module', '-e', script], {
        stdio: ['ignore', 'pipe', 'inherit']
      })
      await once(node.stdout, 'data')
      return node
    }
    try {
      // The guard must not keep the node alive.
      await once(await start('end()'), 'exit')
      const killed = await start('setInterval(() => undefined, 1000)')
      expect(asked).toEqual([])
      killed.kill('SIGKILL')
      const all = 'GET /containers/json?all=1&filters={"label":["nightshift.process=mark"]}'
      const one = ['GET /containers/c0ffee/json', 'DELETE /containers/c0ffee?force=1&v=1']
      await vi.waitFor(() => expect(asked).toEqual([all, ...one]))
    } finally {
      engine.close()
      await rm(dir, { recursive: true })
    }
  })
})

describe.runIf(isolations.length > 1)('a sandbox killed during setup', () => {
  it('leaves no process that holds a runner open', async () => {
    const command = await sandboxCommand({ kind: 'wasm-runner', isolation: 'namespaces', args: ['serve'] })
    for (let ms = 0; ms < 10; ms += 0.3) {
      const runner = new RunnerProcess(command, { onFrame: () => undefined, onExit: () => undefined })
      await after(ms)
      runner.kill()
      await runner.exited
    }
  })

  it('leaves no process that holds a program open', async () => {
    const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
    try {
      for (let ms = 0; ms < 30; ms++)
        expect((await run(executor, hostTask('sleep 60\n'), deadline(ms))).outcome.ok).toBe(false)
    } finally {
      await executor.close()
    }
  })

  it('by kill -9 of its node is cleaned up at the next start', async () => {
    const { file, args, env } = await sandboxCommand({ kind: 'wasm-runner', isolation: 'namespaces', args: ['serve'] })
    let left = 0
    for (let ms = 0; left === 0; ms = (ms + 0.5) % 10) {
      const child = spawn(file, args, { env, stdio: ['pipe', 'ignore', 'ignore', 'pipe', 'pipe'] })
      await after(ms)
      child.kill('SIGKILL')
      await new Promise(resolve => child.once('exit', resolve))
      left = await killOrphanedSandboxes()
    }
    await vi.waitUntil(async () => (await killOrphanedSandboxes()) === 0)
  })
})

describe.skipIf(process.platform !== 'linux')('a node without free descriptors', () => {
  it('survives EMFILE when spawning a sandbox or price script', async () => {
    const fixture = fileURLToPath(new URL('./fixtures/without-descriptors.ts', import.meta.url))
    const node = spawn('sh', ['-c', 'ulimit -n 100; exec "$0" "$1"', process.execPath, fixture], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc']
    })
    const answer = new Promise(resolve => node.once('message', resolve))
    const code = new Promise(resolve => node.once('exit', resolve))
    expect(await Promise.race([answer, code])).toEqual(Array(2).fill(expect.stringContaining('EMFILE')))
  })
})

function isFrozen(pid: number): boolean {
  const groups = readFileSync(`/proc/${pid}/cgroup`, 'utf8')
  const [, first] = /:freezer:(.*)/.exec(groups) ?? []
  if (first !== undefined) return readFileSync(`/sys/fs/cgroup/freezer${first}/freezer.state`, 'utf8') === 'FROZEN\n'
  return readFileSync(`/sys/fs/cgroup${/^0::(.*)/m.exec(groups)?.[1] ?? ''}/cgroup.events`, 'utf8').includes('frozen 1')
}

const O_NONBLOCK = 0o4000

function blocks(pid: number): boolean {
  const [, flags = ''] = /flags:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/fdinfo/0`, 'utf8')) ?? []
  return (parseInt(flags, 8) & O_NONBLOCK) === 0
}

function processes(mark: string): number[] {
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .map(Number)
    .filter(pid => {
      try {
        return readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0').includes(mark)
      } catch {
        return false
      }
    })
}
