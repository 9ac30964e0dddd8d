import type { Executor, FailedOutcome, Task, TaskIo, TaskOutcome } from '../model/task.ts'
import { cancelledFailure, memoryFailure, sandboxFailure, withoutRun } from '../runtime/failures.ts'
import { FRAME } from '../runtime/runner/messages.ts'
import { RunningTasks } from '../runtime/running-tasks.ts'
import { taskMessage } from '../runtime/sandbox/runner-frames.ts'
import { TaskSession } from '../runtime/sandbox/task-session.ts'
import { selfTest, type WasmPlatform } from '../runtime/self-test.ts'
import { inputBytes } from '../runtime/task-layout.ts'
import { Limiter } from '../util/limits/limiter.ts'
import { FrameRunner, type PostToPage, type RunnerProgram } from './frame-runner.ts'

export const START_TIMEOUT_MS = 120_000

/** Runs each task in a new sandboxed frame. */
export class FrameExecutor implements Executor {
  readonly platform: WasmPlatform
  readonly isolation = 'browser'
  readonly #program: RunnerProgram
  readonly #post: PostToPage
  readonly #slots: Limiter
  readonly #tasks = new RunningTasks()

  constructor(platform: WasmPlatform, program: RunnerProgram, post: PostToPage, slots: number) {
    this.platform = platform
    this.#program = program
    this.#post = post
    this.#slots = new Limiter(slots)
  }

  async selfTest(signal: AbortSignal): Promise<void> {
    await selfTest(this, signal)
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    if (inputBytes(task) > task.limits.memoryMiB * 1024 * 1024)
      return withoutRun(memoryFailure(task.limits, 'its input alone is larger'))
    return await this.#tasks.run(io, async io => {
      const release = await this.#slots.acquire({ signal: io.signal })
      try {
        if (release === undefined || io.signal.aborted) return withoutRun(cancelledFailure())
        const outcome = await this.#runInFrame(task, io)
        return outcome.ok ? outcome : markBrowserLimit(outcome)
      } finally {
        release?.()
      }
    })
  }

  async close(): Promise<void> {
    await this.#tasks.close()
  }

  async #runInFrame(task: Task, io: TaskIo): Promise<TaskOutcome> {
    const message = taskMessage(task)
    const runner = new FrameRunner(this.#program, this.#post, {
      onFrame: (kind, payload) => {
        if (kind === FRAME.ready) {
          clearTimeout(timer)
          session.start()
        } else if (kind !== FRAME.begun && session.onFrame(kind, payload)) runner.kill()
      },
      onExit: exit => session.onExit(exit)
    })
    const session = new TaskSession(task, io, runner, 0)
    const timer = setTimeout(() => session.fail(sandboxFailure('its frame did not start')), START_TIMEOUT_MS)
    session.watch()
    session.send(message, () => undefined)
    return await session.outcome.finally(() => clearTimeout(timer))
  }
}

/**
 * Errors of the JavaScript engine, as V8, SpiderMonkey and JavaScriptCore word them: its stack or memory has run out,
 * or it does not compile a module. Another engine may run the same task.
 */
const ENGINE_ERROR =
  /^(was stopped by an error it could not handle|the entrypoint \S+).*(call stack size|too much recursion|out of memory|WebAssembly\.Module|wasm validation error)/is

function markBrowserLimit(outcome: FailedOutcome): FailedOutcome {
  return ENGINE_ERROR.test(outcome.message) ? { ...outcome, failureClass: 'transport', code: 'BROWSER_LIMIT' } : outcome
}
