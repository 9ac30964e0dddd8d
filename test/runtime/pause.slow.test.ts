import { readFileSync } from 'node:fs'
import { getPriority, tmpdir } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { LogCapture } from '../../src/runtime/log-capture.ts'
import type { ProgramEnd } from '../../src/runtime/programs/program-outcome.ts'
import { runProgram } from '../../src/runtime/programs/program-run.ts'
import { createPythonWasmExecutor } from '../../src/runtime/python/python-executor.ts'
import { RunClock } from '../../src/runtime/run-clock.ts'
import { RunnerProcess } from '../../src/runtime/sandbox/runner-process.ts'
import type { Executor, RunGate } from '../../src/model/task.ts'
import { createWasmExecutor } from '../../src/runtime/wasm/wasm-executor.ts'
import { cacheDir, MIB, pythonTask, run as runTask, wasmTask } from './support/tasks.ts'
import { LaunchShells } from '../../src/runtime/programs/launch-shells.ts'

class Gate implements RunGate {
  isOpen = true
  readonly #listeners = new Set<() => void>()

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => {
      this.#listeners.delete(listener)
    }
  }

  turn(isOpen: boolean): void {
    this.isOpen = isOpen
    for (const listener of this.#listeners) listener()
  }
}

describe('a task that is paused', () => {
  let executor: Executor
  beforeAll(async () => {
    executor = await createPythonWasmExecutor({ cacheDir, slots: 1 })
    await executor.selfTest(new AbortController().signal)
  })
  afterAll(() => executor.close())

  it('is suspended, does not time out, and resumes', async () => {
    const gate = new Gate()
    let said = ''
    // The app waits for a gap in its clock and then counts only its running time, so it outlasts the pause.
    const app = `
import time
ran, last = 0, time.monotonic()
print("on", flush=True)
while (now := time.monotonic()) - last < 3: last = now
while ran < 0.3:
  now = time.monotonic()
  ran += min(now - last, 0.01)
  last = now
print("end")`
    const restart = vi.spyOn(RunClock.prototype, 'restart')
    const startedAt = performance.now()
    const ended = executor.run(pythonTask(app), {
      signal: new AbortController().signal,
      gate,
      onLog: (_, text) => {
        said += text
      },
      collect: async () => undefined
    })
    await vi.waitFor(() => expect(said).toBe('on\n'), { interval: 5 })
    gate.turn(false)
    await vi.waitFor(() => expect(stopped()).toBeGreaterThan(0))
    const pausedAt = performance.now()
    // The deadline is short only during the pause.
    const clock = restart.mock.contexts.at(-1) as RunClock
    clock.restart(1)
    await vi.waitUntil(() => performance.now() - pausedAt > 4100)
    clock.restart(60_000)
    expect(said).toBe('on\n')
    const pausedMs = performance.now() - pausedAt
    gate.turn(true)
    const outcome = await ended
    expect(outcome).toMatchObject({ ok: true })
    expect(said).toContain('end')
    expect(outcome.usage.wallMs).toBeLessThan(performance.now() - startedAt - pausedMs)
  })

  it('reports all runner CPU time, as background threads can exceed the quota', async () => {
    const told: number[] = []
    const outcome = await executor.run(pythonTask('for _ in range(5 * 10**6): pass'), {
      signal: new AbortController().signal,
      onCpu: ms => void told.push(ms),
      collect: async () => undefined
    })
    expect(told.reduce((sum, ms) => sum + ms, 0)).toBeGreaterThan(outcome.usage.cpuMs / 2)
  })

  it('reports interpreter startup time, even if cancelled during startup', async () => {
    // No warm interpreter.
    await executor.setSuspended?.(true)
    onTestFinished(async () => await executor.setSuspended?.(false))
    const abort = new AbortController()
    const told: number[] = []
    const ended = executor.run(pythonTask('pass'), {
      signal: abort.signal,
      onCpu: ms => void told.push(ms),
      collect: async () => undefined
    })
    setImmediate(() => abort.abort())
    expect(await ended).toMatchObject({ ok: false, code: 'CANCELLED' })
    expect(told[0]).toBeGreaterThan(0)
  })

  it('ends when it is cancelled while it is paused', async () => {
    const gate = new Gate()
    const abort = new AbortController()
    let said = ''
    const ended = executor.run(pythonTask('print("on", flush=True)\nwhile True: pass'), {
      signal: abort.signal,
      gate,
      onLog: (_, text) => {
        said += text
      },
      collect: async () => undefined
    })
    await vi.waitFor(
      () => {
        expect(said).toBe('on\n')
      },
      { interval: 5 }
    )
    gate.turn(false)
    abort.abort()
    expect(await ended).toMatchObject({ ok: false, code: 'CANCELLED' })
    expect(stopped()).toBe(0)
  })
})

describe.runIf(process.platform === 'linux')('a paused program without a cgroup', () => {
  const run = async (
    script: string,
    gate: Gate,
    logs = new LogCapture(1000, () => gate.turn(false)),
    wallMs = 60_000
  ): Promise<ProgramEnd> =>
    await runProgram(
      async () => ({
        file: '/bin/sh',
        args: ['-c', script],
        env: { PATH: process.env['PATH'] ?? '' },
        inNamespaces: false
      }),
      {
        limits: { wallMs, memoryMiB: 64, outputBytes: 1000, outputFiles: 1, logBytes: 1000 },
        processes: 100,
        areas: [{ path: tmpdir(), endsWithTask: false, fullness: () => Promise.resolve(undefined) }],
        logs,
        signal: new AbortController().signal,
        gate,
        groups: undefined,
        cores: () => 1,
        shells: new LaunchShells(tmpdir()),
        owner: '',
        niceness: 0
      }
    )

  it('is killed if it evades the pause with SIGCONT', async () => {
    // The sender is reparented so that it reliably escapes SIGSTOP.
    const script = '(while :; do kill -CONT 0; done &); echo on; while :; do :; done'
    expect((await run(script, new Gate())).stopped).toMatchObject({ code: 'CANCELLED' })
  })

  it('gets backpressure beyond the log limit, as draining output costs CPU', async () => {
    const logs = new LogCapture(1000, undefined)
    const pieces = vi.spyOn(logs, 'add')
    expect((await run('cat /dev/zero', new Gate(), logs, 500)).stopped).toMatchObject({ code: 'TIMEOUT' })
    expect(pieces.mock.calls.length).toBeLessThan(100)
  })

  it('is not killed while it stays suspended', async () => {
    const gate = new Gate()
    const ended = run('echo on; i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; (exit 3)', gate)
    await vi.waitFor(() => expect(gate.isOpen).toBe(false))
    await delay(500)
    gate.turn(true)
    expect(await ended).toMatchObject({ stopped: undefined, exitCode: 3 })
  })
})

/** PIDs of all descendants. */
function started(pid = String(process.pid)): string[] {
  try {
    return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
      .trim()
      .split(' ')
      .filter(child => child !== '')
      .flatMap(child => [child, ...started(child)])
  } catch {
    return []
  }
}

function read(pid: string, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8')
  } catch {
    return ''
  }
}

const stopped = (): number => started().filter(pid => read(pid, 'stat').includes(') T ')).length
const runners = (kind: string): number[] =>
  started()
    .filter(pid => read(pid, 'cmdline').includes(kind) && read(pid, 'cmdline').split('\0')[0]?.endsWith('node'))
    .map(Number)
const interpreters = (): number[] => runners('python-runner')

describe('RunClock', () => {
  it('excludes paused time', () => {
    vi.useFakeTimers()
    try {
      let ended = 0
      const clock = new RunClock(() => {
        ended++
      })
      clock.restart(1000)
      vi.advanceTimersByTime(600)
      clock.pause()
      vi.advanceTimersByTime(5000)
      expect([ended, Math.round(clock.ranMs)]).toEqual([0, 600])
      clock.resume()
      vi.advanceTimersByTime(399)
      expect(ended).toBe(0)
      vi.advanceTimersByTime(2)
      expect(ended).toBe(1)
    } finally {
      vi.useRealTimers()
    }
  })

  it('expires after a restart with zero time while paused', async () => {
    const onEnd = vi.fn<() => void>()
    const clock = new RunClock(onEnd)
    clock.pause()
    clock.restart(0)
    clock.resume()
    await vi.waitFor(() => expect(onEnd).toHaveBeenCalledOnce())
  })
})

describe.runIf(process.platform === 'linux')('idle WebAssembly runners', () => {
  it('are suspended, as V8 background compilation could exhaust memory', async () => {
    const executor = await createWasmExecutor({ slots: 1 })
    try {
      for (let task = 0; task < 2; task++) {
        await executor.selfTest(new AbortController().signal)
        await vi.waitFor(() => expect(stopped()).toBe(1))
      }
    } finally {
      await executor.close()
    }
  })

  it('are killed if they grew too large before being suspended', async () => {
    const executor = await createWasmExecutor({ slots: 1 })
    onTestFinished(async () => await executor.close())
    onTestFinished(() => void vi.restoreAllMocks())
    vi.spyOn(RunnerProcess.prototype, 'freeze').mockImplementation(() => {
      vi.spyOn(RunnerProcess.prototype, 'residentBytes').mockReturnValue(2048 * MIB)
      return true
    })
    await executor.selfTest(new AbortController().signal)
    await vi.waitFor(() => expect(runners('wasm-runner')).toEqual([]))
  })

  it('honour a pause while the next input is loading', async () => {
    const executor = await createWasmExecutor({ slots: 1 })
    onTestFinished(async () => await executor.close())
    const [gate, stop] = [new Gate(), new AbortController()]
    const content = vi.fn(async () => await new Promise<Uint8Array>(() => undefined))
    const task = wasmTask(new Uint8Array(), {
      input: { directory: 'TASK_DIR', files: [{ path: 'data.bin', size: 1, content }] }
    })
    const ended = executor.run(task, { signal: stop.signal, gate, collect: async () => undefined })
    await vi.waitFor(() => expect(content).toHaveBeenCalled())
    for (const isOpen of [false, true]) {
      gate.turn(isOpen)
      await vi.waitFor(() => expect(stopped()).toBe(isOpen ? 0 : 1))
    }
    stop.abort()
    expect(await ended).toMatchObject({ code: 'CANCELLED', usage: { wallMs: 0 } })
  })

  it('share a per-slot memory budget, as no task is charged for them', async () => {
    const executor = await createWasmExecutor({ slots: 16, lentSlots: () => 1 })
    try {
      for (const app of ['one', 'another', 'a third']) {
        const large = wasmTask(Buffer.alloc(150 * MIB, app))
        expect((await runTask(executor, large)).outcome).toMatchObject({ code: 'ENTRYPOINT_INVALID' })
      }
      await vi.waitFor(() => expect(runners('wasm-runner')).toHaveLength(1))
    } finally {
      await executor.close()
    }
  })
})

describe.runIf(process.platform === 'linux')('an executor that expects a task', () => {
  it('prestarts one WebAssembly runner, for the next app only', async () => {
    const executor = await createWasmExecutor({ slots: 1 })
    onTestFinished(async () => await executor.close())
    for (let i = 0; i < 3; i++) await executor.expectTask?.(`app ${i}`)
    await vi.waitFor(() => expect(runners('wasm-runner')).toHaveLength(1))
    const early = runners('wasm-runner')
    await executor.selfTest(new AbortController().signal)
    expect(runners('wasm-runner')).toEqual(early)
    await runTask(executor, wasmTask(Buffer.from('another app')))
    expect(runners('wasm-runner')).toHaveLength(2)
  })

  it('starts no runner for the next job of the same app', async () => {
    const executor = await createWasmExecutor({ slots: 1 })
    onTestFinished(async () => await executor.close())
    // A runner is listed as soon as it is spawned.
    const children = (): string => readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8')
    await executor.expectTask?.('app')
    await executor.selfTest(new AbortController().signal)
    const before = children()
    await executor.expectTask?.('app')
    expect(children()).toBe(before)
    await executor.expectTask?.('another')
    expect(children()).not.toBe(before)
  })

  it('prestarts one Python interpreter', async () => {
    const executor = await createPythonWasmExecutor({ cacheDir, slots: 4 })
    onTestFinished(async () => await executor.close())
    for (let i = 0; i < 3; i++) await executor.expectTask?.(`app ${i}`)
    await vi.waitFor(() => expect(interpreters()).toHaveLength(1))
  })
})

describe('an idle executor', () => {
  it.runIf(process.platform === 'linux')('keeps at most one warm interpreter per offered slot', async () => {
    let lent = 2
    const executor = await createPythonWasmExecutor({ cacheDir, slots: 4, lentSlots: () => lent })
    onTestFinished(async () => await executor.close())
    const children = (): string[] => read(`self/task/${process.pid}`, 'children').trim().split(' ')
    const before = children()
    const started = (): string[] => children().filter(pid => !before.includes(pid))
    await executor.selfTest(new AbortController().signal)
    expect(started()).toHaveLength(2)
    lent = 1
    await executor.setSuspended?.(false)
    await vi.waitFor(() => expect(started()).toHaveLength(1))
  })

  it('releases its interpreters and restarts them at low priority after the next task', async () => {
    const executor = await createPythonWasmExecutor({ cacheDir, slots: 1, ready: 2, niceness: () => 7 })
    try {
      await executor.selfTest(new AbortController().signal)
      await executor.setSuspended?.(true)
      await vi.waitFor(
        () => {
          expect(interpreters()).toEqual([])
        },
        { interval: 20 }
      )
      await executor.setSuspended?.(false)
      await executor.selfTest(new AbortController().signal)
      await vi.waitFor(
        () => {
          expect(interpreters().length).toBeGreaterThanOrEqual(2)
          expect(interpreters().every(pid => getPriority(pid) === 7)).toBe(true)
          // OOM kills and core dumps must not hurt the owner's programs or disk.
          for (const pid of interpreters()) {
            expect(read(String(pid), 'oom_score_adj')).toBe('500\n')
            expect(read(String(pid), 'limits')).toMatch(/^Max core file size +1 /m)
          }
          // Autogroup niceness, if supported, takes precedence.
          for (const pid of interpreters()) expect(read(String(pid), 'autogroup') || 'nice 7').toContain('nice 7')
        },
        { interval: 20 }
      )
    } finally {
      await executor.close()
    }
  })
})
