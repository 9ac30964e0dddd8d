import { Limiter } from '../../util/limits/limiter.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { Executor, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cancelledFailure, memoryFailure, sandboxFailure, withoutRun } from '../failures.ts'
import { FRAME } from '../runner/messages.ts'
import { detectIsolation, type RunnerIsolation } from '../sandbox/isolation.ts'
import { taskMessage } from '../sandbox/runner-frames.ts'
import type { RunnerProcess } from '../sandbox/runner-process.ts'
import { TaskSession } from '../sandbox/task-session.ts'
import { selfTest } from '../self-test.ts'
import { RunningTasks } from '../running-tasks.ts'
import { inputBytes } from '../task-layout.ts'
import { type InterpreterPool, openInterpreterPool, type PythonExecutorOptions } from './interpreter-pool.ts'

/** An interpreter's resident memory on top of its task's limit. */
const OVERHEAD_BYTES = 384 * 1024 * 1024
/** Interpreters to try before failing a task. */
const MAX_INTERPRETERS = 4

/**
 * Runs `python-wasm` blocks: plain Python in CPython compiled to WebAssembly. Each task has a fresh interpreter in a
 * sandboxed process of its own.
 */
export async function createPythonWasmExecutor(options: PythonExecutorOptions): Promise<Executor> {
  return new PythonExecutor(options, options.isolation ?? (await detectIsolation()))
}

class PythonExecutor implements Executor {
  readonly platform = 'python-wasm'
  readonly isolation: RunnerIsolation
  readonly #slots: Limiter
  readonly #tasks = new RunningTasks()
  readonly #pool: Promise<InterpreterPool>

  constructor(options: PythonExecutorOptions, isolation: RunnerIsolation) {
    this.isolation = isolation
    this.#slots = new Limiter(options.slots)
    this.#pool = openInterpreterPool(options, isolation, this.#tasks.signal)
    this.#pool.catch(() => undefined)
  }

  async selfTest(signal: AbortSignal): Promise<void> {
    await selfTest(this, signal)
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    return await this.#tasks.run(io, async io => await this.#run(task, io))
  }

  async expectTask(): Promise<void> {
    ;(await this.#pool).startOne()
  }

  async setSuspended(suspended: boolean): Promise<void> {
    const pool = await this.#pool.catch(() => undefined)
    pool?.setSuspended(suspended)
  }

  async close(): Promise<void> {
    await this.#tasks.close()
    const pool = await this.#pool.catch(() => undefined)
    await pool?.close()
  }

  async #run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    if (inputBytes(task) > task.limits.memoryMiB * 1024 * 1024)
      return withoutRun(memoryFailure(task.limits, 'its input alone is larger'))
    const release = await this.#slots.acquire({ signal: io.signal })
    if (release === undefined) return withoutRun(cancelledFailure())
    try {
      for (let left = MAX_INTERPRETERS - 1; ; left--) {
        const outcome = await this.#tryInterpreter(task, io, left > 0)
        if (outcome !== undefined) return outcome
      }
    } catch (error) {
      if (error instanceof NightshiftError) throw error
      return withoutRun(io.signal.aborted ? cancelledFailure() : sandboxFailure(errorMessage(error)))
    } finally {
      release()
    }
  }

  /**
   * An interpreter that exits before acknowledging the task died while idle, which is not the task's fault.
   * @returns undefined in that case, if `mayRetry`
   */
  async #tryInterpreter(task: Task, io: TaskIo, mayRetry: boolean): Promise<TaskOutcome | undefined> {
    const message = taskMessage(task)
    const pool = await this.#pool
    let runner: RunnerProcess
    try {
      runner = await pool.take()
    } catch (error) {
      if (mayRetry && !io.signal.aborted) return undefined
      throw error
    }
    // charge the startup even if cancelled: it dwarfs a short task, and a replacement is already starting
    io.onCpu?.(runner.newCpuMs())
    if (io.signal.aborted) {
      runner.kill()
      await runner.exited
      return withoutRun(cancelledFailure())
    }
    const session = new TaskSession(task, io, runner, OVERHEAD_BYTES)
    return await new Promise(resolve => {
      let mayBeUnused = true
      runner.events = {
        onFrame: (kind, payload) => {
          const hasBegun = mayBeUnused && kind === FRAME.begun
          mayBeUnused = false
          if (hasBegun) return
          if (session.onFrame(kind, payload)) runner.kill()
        },
        onExit: exit => {
          if (mayBeUnused && mayRetry && !session.isDone) {
            session.abandon()
            resolve(undefined)
          } else session.onExit(exit)
        }
      }
      void session.outcome.then(resolve)
      // watch first: the app starts on the last byte, which a busy node may notice only seconds later
      session.watch()
      session.send(message, () => session.start())
    })
  }
}
