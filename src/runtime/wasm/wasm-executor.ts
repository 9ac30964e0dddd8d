import { errorMessage } from '../../model/errors.ts'
import type { Executor, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { LIMITED_INLINING } from '../../util/v8-flags.ts'
import { cancelledFailure, memoryFailure, sandboxFailure, withoutRun } from '../failures.ts'
import {
  detectIsolation,
  type RunnerIsolation,
  sandboxCommand,
  type SandboxCommand,
  type SandboxedOptions
} from '../sandbox/isolation.ts'
import { selfTest } from '../self-test.ts'
import { inputBytes } from '../task-layout.ts'
import { type QueuedTask, WasmProcess } from './wasm-process.ts'

/** Heap of a runner's own JavaScript. WebAssembly memory and a task's files are outside it. */
const HEAP_MIB = 128

/** Idle runners kept for reuse, at about 50 MiB each. */
const MAX_IDLE_RUNNERS = 4

/** Memory budget per offered slot for idle runners, excluding the last one used. No task is charged for it. */
const MAX_IDLE_BYTES = 128 * 1024 * 1024

/** After this many consecutive failed starts, all queued tasks fail. */
const MAX_FAILED_STARTS = 3

/**
 * Runs `wasm` blocks as WASI preview 1 commands, each task in a fresh instance. A runner serves only one app and is
 * replaced if it misbehaves, because a V8 exploit could read and tamper with later tasks.
 */
export async function createWasmExecutor(options: SandboxedOptions): Promise<Executor> {
  const isolation = options.isolation ?? (await detectIsolation())
  const command = await sandboxCommand({
    kind: 'wasm-runner',
    isolation,
    nodeFlags: [`--max-old-space-size=${HEAP_MIB}`, LIMITED_INLINING],
    log: options.log
  })
  return new WasmExecutor(options, isolation, { ...command, niceness: options.niceness })
}

class WasmExecutor implements Executor {
  readonly platform = 'wasm'
  readonly isolation: RunnerIsolation
  readonly #command: SandboxCommand
  readonly #slots: number
  readonly #lentSlots: () => number
  readonly #log: (message: string) => void
  readonly #closing = new AbortController()
  readonly #processes = new Set<WasmProcess>()
  readonly #running = new Set<Promise<TaskOutcome>>()
  /** FIFO queue; each value removes that task's abort listener */
  #waiting = new Map<QueuedTask, () => void>()
  #failedStarts = 0
  #expectedApp: string | undefined

  constructor(options: SandboxedOptions, isolation: RunnerIsolation, command: SandboxCommand) {
    this.isolation = isolation
    this.#command = command
    this.#slots = options.slots
    this.#lentSlots = options.lentSlots ?? (() => options.slots)
    this.#log = options.log ?? (() => undefined)
  }

  async selfTest(signal: AbortSignal): Promise<void> {
    await selfTest(this, signal)
  }

  run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    if (io.signal.aborted || this.#closing.signal.aborted) return Promise.resolve(withoutRun(cancelledFailure()))
    if (inputBytes(task) > task.limits.memoryMiB * 1024 * 1024)
      return Promise.resolve(withoutRun(memoryFailure(task.limits, 'its input alone is larger')))
    const running = new Promise<TaskOutcome>(resolve => this.#enqueue({ task, io, resolve }))
    this.#running.add(running)
    void running.then(() => this.#running.delete(running))
    return running
  }

  expectTask(appHash: string): Promise<void> {
    // an app's next job reuses its previous runner
    const hasRunner = appHash === this.#expectedApp && this.#processes.size > 0
    this.#expectedApp = appHash
    if (!hasRunner && !this.#closing.signal.aborted) this.#unusedProcess()
    return Promise.resolve()
  }

  /** Stops idle runners. They restart on demand. */
  async setSuspended(suspended: boolean): Promise<void> {
    if (!suspended) return this.#trimIdle()
    const idle = [...this.#processes].filter(process => process.load === 0)
    await Promise.all(idle.map(async process => await process.close()))
  }

  async close(): Promise<void> {
    this.#closing.abort()
    this.#failQueued(withoutRun(cancelledFailure()))
    await Promise.all([...this.#processes].map(process => process.close()))
    await Promise.all(this.#running)
  }

  #enqueue(queued: QueuedTask): void {
    const { signal } = queued.io
    const onAbort = (): void => {
      this.#waiting.delete(queued)
      queued.resolve(withoutRun(cancelledFailure()))
    }
    signal.addEventListener('abort', onAbort, { once: true })
    this.#waiting.set(queued, () => signal.removeEventListener('abort', onAbort))
    this.#dispatch()
  }

  #dispatch(): void {
    for (const [queued, unsubscribe] of this.#waiting) {
      const process = this.#pickProcess(queued.task.bundleKey)
      if (process === undefined) return
      this.#waiting.delete(queued)
      unsubscribe()
      try {
        process.submit(queued)
      } catch (error) {
        queued.resolve(withoutRun(sandboxFailure(errorMessage(error))))
      }
    }
  }

  #failQueued(outcome: TaskOutcome): void {
    for (const [queued, unsubscribe] of this.#waiting) {
      unsubscribe()
      queued.resolve(outcome)
    }
    this.#waiting.clear()
  }

  /** Prefers an idle runner of the app, then a new one if a slot is free, then the app's least loaded one. */
  #pickProcess(app: string): WasmProcess | undefined {
    const all = [...this.#processes]
    const own = all.filter(process => process.app === app && process.hasCapacity).sort((a, b) => a.load - b.load)
    if (all.filter(({ load }) => load > 0).length >= this.#slots) return own.find(({ load }) => load > 0)
    return own[0]?.load === 0 ? own[0] : this.#unusedProcess()
  }

  /** Returns a runner not yet bound to an app, starting one if needed. */
  #unusedProcess(): WasmProcess {
    const idle = [...this.#processes].filter(({ load, hasCapacity }) => load === 0 && hasCapacity)
    const unused = idle.find(({ app }) => app === undefined)
    if (unused !== undefined) return unused
    if (idle.length >= MAX_IDLE_RUNNERS) void idle[0]?.close()
    const process: WasmProcess = new WasmProcess(
      this.#command,
      () => {
        this.#failedStarts = 0
        this.#dispatch()
        this.#trimIdle(process)
      },
      (unstarted, error) => {
        this.#processes.delete(process)
        this.#requeue(unstarted, error)
      }
    )
    this.#processes.add(process)
    return process
  }

  /** Stops idle runners, largest first, until the rest fit the memory budget. */
  #trimIdle(latest?: WasmProcess): void {
    const idle = [...this.#processes].filter(process => process !== latest && process.load === 0 && process.hasCapacity)
    let bytes = idle.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0)
    for (const process of idle.sort((a, b) => b.memoryBytes - a.memoryBytes)) {
      if (bytes <= MAX_IDLE_BYTES * this.#lentSlots()) return
      bytes -= process.memoryBytes
      void process.close()
    }
  }

  #requeue(tasks: readonly QueuedTask[], error: Error | undefined): void {
    if (error !== undefined) this.#log(`A WebAssembly runner did not start: ${error.message}`)
    if (this.#closing.signal.aborted) {
      for (const queued of tasks) queued.resolve(withoutRun(cancelledFailure()))
      return
    }
    if (error !== undefined && ++this.#failedStarts >= MAX_FAILED_STARTS) {
      this.#failedStarts = 0
      const outcome = withoutRun(sandboxFailure(error.message))
      for (const queued of tasks) queued.resolve(outcome)
      this.#failQueued(outcome)
      return
    }
    const later = this.#waiting
    this.#waiting = new Map()
    for (const queued of tasks) this.#enqueue(queued)
    this.#waiting = new Map([...this.#waiting, ...later])
    this.#dispatch()
  }
}
