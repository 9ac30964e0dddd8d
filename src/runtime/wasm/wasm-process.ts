import { totalSize } from '../../model/files.ts'
import type { Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cancelledFailure } from '../failures.ts'
import { FRAME } from '../runner/messages.ts'
import type { SandboxCommand } from '../sandbox/isolation.ts'
import { taskMessage } from '../sandbox/runner-frames.ts'
import { type RunnerExit, RunnerProcess, startError } from '../sandbox/runner-process.ts'
import { TaskSession } from '../sandbox/task-session.ts'

/** A runner's resident memory on top of its task's limit. */
const OVERHEAD_BYTES = 512 * 1024 * 1024
/**
 * A runner that retains more than this plus its bundle is retired: V8 frees memory lazily, and it would count against
 * the next task.
 */
const MAX_RETAINED_BYTES = 256 * 1024 * 1024
/** While tasks average less than this, up to `MAX_PIPELINED` are pipelined. */
const SHORT_MS = 5
const MAX_PIPELINED = 16
/** Delay before freezing an idle runner. Freezing and thawing costs more than a short task. */
const IDLE_MS = 20

export interface QueuedTask {
  readonly task: Task
  readonly io: TaskIo
  readonly resolve: (outcome: TaskOutcome) => void
  /** it has run before, see `withTimeSpent` */
  readonly isRepeated?: true
}

type OnGone = (unstarted: readonly QueuedTask[], error: Error | undefined) => void

interface Active {
  readonly queued: QueuedTask
  readonly session: TaskSession
  isSent: boolean
}

/**
 * A WebAssembly runner and its pipelined tasks, all of one app. The first runs while the rest wait in the pipe. A
 * crash fails the first and returns the rest through `onGone`.
 */
export class WasmProcess {
  /** bundle key, set by the first task */
  app: string | undefined
  readonly #runner: RunnerProcess
  readonly #onFree: () => void
  readonly #onGone: OnGone
  readonly #active: Active[] = []
  /** held until the runner is ready, or it could start a task before being monitored */
  readonly #unsent: (() => void)[] = []
  /** size of the bundle, once the runner has it */
  #bundleBytes: number | undefined
  /** resident memory after its last task */
  memoryBytes = 0
  #averageMs = Number.POSITIVE_INFINITY
  #isReady = false
  /** the node stopped it through no task's fault */
  #isRetired = false
  #idle: NodeJS.Timeout | undefined

  constructor(command: SandboxCommand, onFree: () => void, onGone: OnGone) {
    this.#onFree = onFree
    this.#onGone = onGone
    this.#runner = new RunnerProcess(command, {
      onFrame: (kind, payload) => this.#onFrame(kind, payload),
      onExit: exit => this.#onExit(exit)
    })
  }

  get load(): number {
    return this.#active.length
  }

  /** Whether another task may be sent now. */
  get hasCapacity(): boolean {
    if (this.#runner.isKilled || this.#active.some(({ queued }) => queued.isRepeated === true)) return false
    return this.#active.length < (this.#averageMs < SHORT_MS ? MAX_PIPELINED : 1)
  }

  /** @throws NS_E_PATH_UNSAFE on path traversal in an input */
  submit(queued: QueuedTask): void {
    const { task, io } = queued
    const { header, contents } = taskMessage(task, this.#bundleBytes === undefined)
    // only after path validation, because a rejected task never delivers its bundle
    this.app = task.bundleKey
    this.#bundleBytes ??= totalSize(task.bundle)
    const session = new TaskSession(task, io, this.#runner, OVERHEAD_BYTES)
    const active: Active = { queued, session, isSent: false }
    clearTimeout(this.#idle)
    if (this.#active.length === 0) this.#runner.thaw()
    this.#active.push(active)
    void session.outcome.then(queued.resolve)
    const send = (): void => {
      this.#startFirst()
      session.send({ header, contents }, () => {
        active.isSent = true
        this.#startFirst()
      })
    }
    if (this.#isReady) send()
    else this.#unsent.push(send)
  }

  async close(): Promise<void> {
    this.#isRetired = true
    for (const { session } of this.#active) session.fail(cancelledFailure())
    this.#runner.kill()
    await this.#runner.exited
  }

  #startFirst(): void {
    const first = this.#active[0]
    if (first === undefined) return
    // sending a large input takes seconds, during which V8 may still be compiling for the previous task
    first.session.watch()
    if (first.isSent) first.session.start()
  }

  #onFrame(kind: number, payload: Buffer): void {
    if (!this.#isReady) {
      if (kind !== FRAME.ready) return this.#runner.kill()
      this.#isReady = true
      for (const send of this.#unsent.splice(0)) send()
      return
    }
    const first = this.#active[0]
    if (first === undefined) return this.#runner.kill()
    if (!first.session.onFrame(kind, payload) || this.#runner.isKilled) return
    this.#active.shift()
    this.#retireIfLarge()
    if (!this.#isRetired) {
      if (this.#active.length === 0) this.#idle = setTimeout(() => this.#freezeIdle(), IDLE_MS)
      else this.#startFirst()
    }
    void first.session.finish().then(({ usage }) => {
      this.#averageMs = Number.isFinite(this.#averageMs) ? this.#averageMs * 0.8 + usage.wallMs * 0.2 : usage.wallMs
      this.#onFree()
    })
  }

  /** V8 keeps compiling after a task ends, and a small module can make that exhaust memory. */
  #freezeIdle(): void {
    this.#runner.freeze()
    // a busy node may get here seconds late, so check what was allocated meanwhile
    this.#retireIfLarge()
  }

  #retireIfLarge(): void {
    this.memoryBytes = this.#runner.residentBytes() ?? 0
    this.#isRetired ||= this.memoryBytes > MAX_RETAINED_BYTES + (this.#bundleBytes ?? 0)
    if (this.#isRetired) this.#runner.kill()
  }

  #onExit(exit: RunnerExit): void {
    clearTimeout(this.#idle)
    const active = this.#active.splice(0)
    const isExpected = this.#isRetired || active.some(({ session }) => session.isDone)
    const error = this.#isReady || isExpected ? undefined : startError(exit)
    // an unexpected exit is attributed to the running task
    const hasCrashed = !isExpected && error === undefined
    const ended = active.filter(
      // results are collected once, so a task that has sent some cannot run again
      ({ session }, index) => session.isDone || session.hasResults || (index === 0 && hasCrashed)
    )
    const unstarted = active.filter(task => !ended.includes(task))
    for (const { session } of ended) session.onExit(exit)
    for (const { session } of unstarted) session.abandon()
    this.#onGone(unstarted.map(withTimeSpent), error)
  }
}

/**
 * Cancelling a pipelined task restarts the running one. Time already spent counts towards its limit and usage, or a
 * coordinator could hold a slot indefinitely for free. Nothing is pipelined behind it afterwards, because each restart
 * repeats its log, which accumulates in memory if the coordinator reads slowly.
 */
function withTimeSpent({ queued, session: { ranMs } }: Active): QueuedTask {
  if (ranMs === 0) return queued
  const { task, io, resolve } = queued
  return {
    task: { ...task, limits: { ...task.limits, wallMs: Math.max(1, task.limits.wallMs - ranMs) } },
    io,
    isRepeated: true,
    resolve: outcome => resolve({ ...outcome, usage: { ...outcome.usage, wallMs: outcome.usage.wallMs + ranMs } })
  }
}
