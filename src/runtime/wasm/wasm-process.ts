import type { Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cancelledFailure } from '../failures.ts'
import { FRAME } from '../runner/messages.ts'
import type { SandboxCommand } from '../sandbox/isolation.ts'
import { taskMessage } from '../sandbox/runner-frames.ts'
import { type RunnerExit, RunnerProcess, startError } from '../sandbox/runner-process.ts'
import { TaskSession } from '../sandbox/task-session.ts'

/** Resident memory of a runner beside the memory that its task may use. */
const OVERHEAD_BYTES = 512 * 1024 * 1024
/**
 * A runner that has more than this beside its app in memory after a task ends: V8 frees the memory of a task when it
 * likes, and until then it would count as that of the next.
 */
const MOST_LEFT_BYTES = 256 * 1024 * 1024
/** While tasks take less than this on average, up to MAX_AHEAD are sent before the runner asks for them. */
const SHORT_MS = 5
const MAX_AHEAD = 16
/** A runner without a task is stopped after this time. To stop and wake it costs more than a short task does. */
const IDLE_MS = 20

export interface QueuedTask {
  readonly task: Task
  readonly io: TaskIo
  readonly resolve: (outcome: TaskOutcome) => void
  /** it has run before, see `withTimeSpent` */
  readonly isRepeated?: true
}

interface Active {
  readonly queued: QueuedTask
  readonly session: TaskSession
  isSent: boolean
}

/**
 * One WebAssembly runner process and the tasks of one app that were sent to it. The first of them runs, the others wait
 * in its pipe. When the process crashes, the first task has failed, and `onGone` gets the others back.
 */
export class WasmProcess {
  /** key of the app's bundle, from its first task on */
  app: string | undefined
  readonly #runner: RunnerProcess
  readonly #onFree: () => void
  readonly #onGone: (unstarted: readonly QueuedTask[], error: Error | undefined) => void
  readonly #active: Active[] = []
  /** until the runner is seen ready: it would begin with what is in its pipe, also while no watch is on it yet */
  readonly #unsent: (() => void)[] = []
  /** size of the bundle, once the runner has it */
  #bundleBytes: number | undefined
  /** what it had in memory after its last task, bytes */
  memoryBytes = 0
  #averageMs = Number.POSITIVE_INFINITY
  #isReady = false
  /** whether the node ended it for no fault of a task */
  #isRetired = false
  #idle: NodeJS.Timeout | undefined

  constructor(
    command: SandboxCommand,
    onFree: () => void,
    onGone: (unstarted: readonly QueuedTask[], error: Error | undefined) => void
  ) {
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
  get hasRoom(): boolean {
    if (this.#runner.isKilled || this.#active.some(({ queued }) => queued.isRepeated === true)) return false
    return this.#active.length < (this.#averageMs < SHORT_MS ? MAX_AHEAD : 1)
  }

  /** @throws NS_E_PATH_UNSAFE for an input whose path leaves its folder */
  submit(queued: QueuedTask): void {
    const { task, io } = queued
    const { header, contents } = taskMessage(task, this.#bundleBytes === undefined)
    // after the check of its paths: the runner has nothing of a task that is never sent
    this.app = task.bundleKey
    this.#bundleBytes ??= task.bundle.reduce((sum, file) => sum + file.size, 0)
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
    // a large input takes seconds, in which V8 goes on compiling for the task before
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
      if (this.#active.length === 0) this.#idle = setTimeout(() => this.#rest(), IDLE_MS)
      else this.#startFirst()
    }
    void first.session.finish().then(({ usage }) => {
      this.#averageMs = Number.isFinite(this.#averageMs) ? this.#averageMs * 0.8 + usage.wallMs * 0.2 : usage.wallMs
      this.#onFree()
    })
  }

  /** V8 goes on compiling when a task has ended, and a small module can have that take all memory. */
  #rest(): void {
    this.#runner.freeze()
    // a busy node comes here seconds late, and what was taken until then would stay
    this.#retireIfLarge()
  }

  #retireIfLarge(): void {
    this.memoryBytes = this.#runner.residentBytes() ?? 0
    this.#isRetired ||= this.memoryBytes > MOST_LEFT_BYTES + (this.#bundleBytes ?? 0)
    if (this.#isRetired) this.#runner.kill()
  }

  #onExit(exit: RunnerExit): void {
    clearTimeout(this.#idle)
    const active = this.#active.splice(0)
    const isExpected = this.#isRetired || active.some(({ session }) => session.isDone)
    const error = this.#isReady || isExpected ? undefined : startError(exit)
    // A process that ended by itself did so in its first task.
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
 * The first task starts again when one behind it is cancelled. What it ran counts for its limit and its usage: else its
 * coordinator could keep a slot without end, and never be charged for it. None waits behind it from then on: each
 * start prints its log anew, and that stays in memory while its coordinator reads slowly.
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
