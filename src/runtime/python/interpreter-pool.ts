import { errorMessage } from '../../model/errors.ts'
import {
  type RunnerIsolation,
  sandboxCommand,
  type SandboxCommand,
  type SandboxedOptions
} from '../sandbox/isolation.ts'
import { type RunnerProcess, startRunner } from '../sandbox/runner-process.ts'
import { ensureSnapshot } from './memory-snapshot.ts'

/** Heap of the runner's own JavaScript. Python objects and a task's files are outside it. */
const HEAP_MIB = 160

/**
 * Approximate bytes of WebAssembly a function executes before V8 tiers it up. With the default, optimizing the
 * interpreter's huge functions takes about as long as a typical task.
 */
const TIERING_BUDGET_BYTES = 400_000_000

const NODE_FLAGS = [
  `--max-old-space-size=${HEAP_MIB}`,
  `--wasm-tiering-budget=${TIERING_BUDGET_BYTES}`,
  // a task calls few of the interpreter's functions
  '--wasm-lazy-validation',
  // nearly all that the start allocates survives, so collecting it is in vain
  '--min-semi-space-size=16'
]

export async function openInterpreterPool(
  { cacheDir, slots, ready = slots, lentSlots = () => ready, niceness, log = () => undefined }: PythonExecutorOptions,
  isolation: RunnerIsolation,
  signal: AbortSignal
): Promise<InterpreterPool> {
  const files: string[] = []
  try {
    files.push(await ensureSnapshot(cacheDir, isolation, signal))
  } catch (error) {
    signal.throwIfAborted()
    log(`Python starts without its memory snapshot, which is slower: ${errorMessage(error)}`)
  }
  const command = await sandboxCommand({
    kind: 'python-runner',
    isolation,
    args: ['serve'],
    files,
    nodeFlags: NODE_FLAGS,
    log
  })
  signal.throwIfAborted()
  const size = (): number => Math.min(ready, lentSlots())
  return new InterpreterPool({ ...command, niceness }, size, log)
}

/** After this many failed starts in a row, interpreters start only when a task needs one. */
const MAX_FAILURES = 3

/**
 * Keeps single-use interpreters prestarted from the first task on. A replacement starts only once the taken
 * interpreter is ready, so that the two do not compete for CPU.
 */
export class InterpreterPool {
  readonly #command: SandboxCommand
  readonly #size: () => number
  readonly #log: (message: string) => void
  readonly #ready: Promise<RunnerProcess>[] = []
  readonly #alive = new Set<RunnerProcess>()
  #failures = 0
  #isClosed = false
  #isSuspended = false

  constructor(command: SandboxCommand, size: () => number, log: (message: string) => void) {
    this.#command = command
    this.#size = size
    this.#log = log
  }

  /** Takes the oldest interpreter. Rejects if it failed to start. */
  async take(): Promise<RunnerProcess> {
    if (this.#isClosed) throw new Error('the executor is closed')
    try {
      return await (this.#ready.shift() ?? this.#start())
    } finally {
      this.#refill()
    }
  }

  /** Prestarts just one, because concurrent starts delay each other. */
  startOne(): void {
    this.#refill(Math.min(1, this.#size()))
  }

  /** Kills surplus idle interpreters, or all of them when resting. The next task refills the pool. */
  setSuspended(suspended: boolean): void {
    this.#isSuspended = suspended
    for (const started of this.#ready.splice(suspended ? 0 : this.#size()))
      void started.then(
        runner => runner.kill(),
        () => undefined
      )
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#ready.length = 0
    await Promise.all(
      [...this.#alive].map(async runner => {
        runner.kill()
        await runner.exited
      })
    )
  }

  #refill(size = this.#size()): void {
    while (!this.#isClosed && !this.#isSuspended && this.#failures < MAX_FAILURES && this.#ready.length < size)
      this.#add()
  }

  #add(): void {
    const started = this.#start()
    this.#ready.push(started)
    const leave = (): void => {
      const index = this.#ready.indexOf(started)
      if (index < 0) return
      void this.#ready.splice(index, 1)
      this.#refill()
    }
    started.then(runner => {
      runner.events = { onFrame: () => runner.kill(), onExit: leave }
    }, leave)
  }

  #start(): Promise<RunnerProcess> {
    const started = startRunner(this.#command, runner => {
      this.#alive.add(runner)
      void runner.exited.then(() => this.#alive.delete(runner))
    })
    started.then(
      () => {
        this.#failures = 0
      },
      (error: unknown) => {
        this.#failures++
        if (!this.#isClosed) this.#log(`A Python runner did not start: ${errorMessage(error)}`)
      }
    )
    return started
  }
}

export interface PythonExecutorOptions extends SandboxedOptions {
  /** persistent directory for the memory snapshot; nodes may share it */
  readonly cacheDir: string
  /** interpreters kept ready; default `slots` */
  readonly ready?: number
}
