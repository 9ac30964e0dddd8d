import { createTaskState } from '#native-tasks'
import { CHECKPOINT_EXIT_CODE, type CheckpointSettings } from '../../model/checkpoint.ts'
import { errorMessage } from '../../model/errors.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { BlobRef } from '../../model/services.ts'
import type { FailedOutcome, RunControl, RunGate, Task, TaskIo, TaskOutcome, Usage } from '../../model/task.ts'
import { appFailure, cancelledFailure, type Failure, timeoutFailure, withoutRun } from '../failures.ts'
import { watchPauses } from '../pause-watch.ts'
import { CheckpointPolicy } from './policy.ts'
import type { EarlierCheckpoint, StateOptions, TaskState } from './task-state.ts'

/** Where a task's checkpoints go, and what interrupts it. */
export interface CheckpointKeeper extends Pick<StateOptions, 'identity' | 'workingBytes'> {
  /** `ranMs` is this attempt's run time up to it */
  readonly earlier?: (EarlierCheckpoint & { readonly ranMs: number }) | undefined
  /** Reads a checkpoint while the task is frozen. */
  readonly store: (data: AsyncIterable<Uint8Array>) => Promise<BlobRef>
  /** Makes a stored checkpoint the task's latest. */
  readonly commit: (content: BlobRef, ranMs: number) => Promise<void>
  /** With CHECKPOINT_UNUSABLE, the task has started afresh. */
  readonly onProblem: (problem: Reason) => void
  /** a planned stop: the app gets SIGTERM, and is killed after `graceMs` */
  readonly stop: AbortSignal
  readonly graceMs: number
  /** Awaited after each exit, for a stop whose signal reached the app first. */
  readonly afterExit?: (() => Promise<void>) | undefined
  /** whether a task that was aborted will continue later */
  readonly isEvicted: () => boolean
}

type RunTask = (task: Task, io: TaskIo) => Promise<TaskOutcome>

/**
 * Runs an app that saves checkpoints. Its run consists of *parts*: a new one starts in the same `CHECKPOINT_DIR` each
 * time the app exits with code 85. All parts share the time limit, and their usage adds up.
 * @param settings undefined for other apps, which just run
 * @param keeper without one, nothing is saved
 */
export async function runWithCheckpoints(
  run: RunTask,
  task: Task,
  io: TaskIo,
  settings: CheckpointSettings | undefined,
  keeper?: CheckpointKeeper
): Promise<TaskOutcome> {
  if (settings === undefined) return await run(task, io)
  return await new CheckpointedRun({ run, task, io, settings, keeper }).run()
}

/** Counted against the time limit for each part, since starting a sandbox is not free. */
const MIN_PART_MS = 1000
const NO_PROGRESS = appFailure(
  'EXIT_NONZERO',
  `exited with code ${CHECKPOINT_EXIT_CODE}, but saved nothing new in CHECKPOINT_DIR to continue from`
)
const ALWAYS_OPEN: RunGate = { isOpen: true, onChange: () => () => undefined }

interface RunInput {
  readonly run: RunTask
  readonly task: Task
  readonly io: TaskIo
  readonly settings: CheckpointSettings
  readonly keeper: CheckpointKeeper | undefined
}

class CheckpointedRun {
  readonly #input: RunInput
  #state: TaskState
  /** of the parts that have ended */
  #usage: Usage
  #chargedMs: number
  readonly #policy = new CheckpointPolicy('app')
  /** fingerprints of the state when it was last saved, and when the current part began */
  #saved: string | undefined
  #atStart: string | undefined
  /** set while the app runs */
  #control: RunControl | undefined
  #saving: Promise<void> | undefined
  #hasWarned = false

  constructor(input: RunInput) {
    const earlier = input.keeper?.earlier
    this.#input = input
    this.#state = this.#createState(earlier)
    this.#chargedMs = earlier?.ranMs ?? 0
    this.#usage = { wallMs: this.#chargedMs, cpuMs: 0, peakMemoryBytes: 0 }
    this.#policy.begin(earlier !== undefined)
  }

  async run(): Promise<TaskOutcome> {
    try {
      for (;;) {
        const part = await this.#runPart()
        this.#addUsage(part.usage)
        const outcome = await this.#conclude(part)
        if (outcome !== undefined) return { ...outcome, usage: { ...part.usage, ...this.#usage } }
      }
    } finally {
      await this.#state.close()
    }
  }

  async #runPart(): Promise<TaskOutcome> {
    const { run, task, io, settings, keeper } = this.#input
    const wallMs = task.limits.wallMs - this.#chargedMs
    if (wallMs <= 0) return withoutRun(timeoutFailure(task.limits))
    const part = await this.#state.mountIn({ ...task, limits: { ...task.limits, wallMs } })
    if (keeper === undefined) return await run(part, io)
    if (keeper.stop.aborted) return withoutRun(cancelledFailure())
    const kill = new AbortController()
    let killTimer: NodeJS.Timeout | undefined
    const onStop = (): void => {
      this.#control?.terminate()
      killTimer = setTimeout(() => kill.abort(), this.#control === undefined ? 0 : keeper.graceMs)
    }
    keeper.stop.addEventListener('abort', onStop)
    const interval = setInterval(() => this.#saveWhileRunning(), settings.intervalMs)
    const { gate = ALWAYS_OPEN } = io
    // the chunk may move elsewhere during a long pause
    const unwatch = watchPauses(gate, isPaused => isPaused && this.#saveWhileRunning())
    try {
      return await run(part, { ...io, signal: AbortSignal.any([io.signal, kill.signal]), gate: this.#attachedTo(gate) })
    } finally {
      unwatch()
      clearInterval(interval)
      clearTimeout(killTimer)
      keeper.stop.removeEventListener('abort', onStop)
      this.#control = undefined
      await this.#saving
    }
  }

  #attachedTo(gate: RunGate): RunGate {
    return {
      get isOpen() {
        return gate.isOpen
      },
      onChange: listener => gate.onChange(listener),
      attach: control => (this.#control = control)
    }
  }

  /** Returns the task's outcome, or undefined if another part follows. */
  async #conclude(part: TaskOutcome): Promise<TaskOutcome | undefined> {
    const { task, io, keeper } = this.#input
    const fail = (failure: Failure): FailedOutcome => ({ ...withoutRun(failure), logs: part.logs })
    await keeper?.afterExit?.()
    // even an exit code of 0 does not mean that a stopped app has finished
    if (keeper?.stop.aborted === true || (!part.ok && keeper?.isEvicted() === true)) {
      await this.#save()
      return fail(cancelledFailure())
    }
    if (part.ok || io.signal.aborted) return part
    if (part.code === 'TIMEOUT') return fail(timeoutFailure(task.limits))
    if (part.code !== 'EXIT_NONZERO') return part
    if (part.exitCode === CHECKPOINT_EXIT_CODE) return (await this.#prepareNextPart()) ? undefined : fail(NO_PROGRESS)
    if (!this.#policy.blamesCheckpoint(part.exitCode)) return part
    this.#startAfresh(`the app ${part.message}`)
    await this.#state.close()
    this.#state = this.#createState(undefined)
    return undefined
  }

  /** Saves the state at the app's request. Returns false if the next part would only repeat the last. */
  async #prepareNextPart(): Promise<boolean> {
    await this.#save()
    const before = this.#atStart ?? this.#state.initial
    this.#atStart = await this.#state.fingerprint().catch(() => before)
    this.#policy.prove()
    return this.#policy.mayRestart(this.#atStart !== before)
  }

  #saveWhileRunning(): void {
    if (this.#control !== undefined)
      this.#saving ??= this.#save(this.#control).finally(() => (this.#saving = undefined))
  }

  /**
   * Saves the state if it has changed. Never rejects: the task can do without.
   * @param control of the app, if it is running
   */
  async #save(control?: RunControl): Promise<void> {
    const { keeper, io } = this.#input
    const state = this.#state
    try {
      if ((await state.fingerprint()) === (this.#saved ?? state.initial) || keeper === undefined) return
    } catch (error) {
      // an entry can vanish under a running app, so only the frozen copy shows whether there is a problem
      if (control === undefined || keeper === undefined) return this.#warn(errorMessage(error))
    }
    const copy = async () => ({ fingerprint: await state.fingerprint(), content: await keeper.store(state.pack()) })
    try {
      const copied = control === undefined ? await copy() : await control.whileFrozen(copy)
      if (copied === undefined) return
      await keeper.commit(copied.content, this.#usage.wallMs + (control?.ranMs() ?? 0))
      this.#saved = copied.fingerprint
    } catch (error) {
      if (!io.signal.aborted) this.#warn(errorMessage(error))
    }
  }

  #warn(why: string): void {
    if (this.#hasWarned) return
    this.#hasWarned = true
    this.#report(reason('CHECKPOINT_NOT_SAVED', `the checkpoint was not saved: ${why}`))
  }

  #startAfresh(why: string): void {
    this.#policy.begin(false)
    this.#saved = undefined
    this.#chargedMs = 0
    this.#usage = { ...this.#usage, wallMs: 0 }
    this.#report(reason('CHECKPOINT_UNUSABLE', `the checkpoint is unusable, so the task starts afresh: ${why}`))
  }

  #report(problem: Reason): void {
    this.#input.io.onLog?.('stderr', `[nightshift: ${problem.text} (${problem.code})]\n`)
    this.#input.keeper?.onProblem(problem)
  }

  #createState(earlier: EarlierCheckpoint | undefined): TaskState {
    const { task, settings, keeper } = this.#input
    return createTaskState(task, {
      identity: keeper?.identity ?? '',
      maxBytes: settings.maxBytes,
      workingBytes: keeper?.workingBytes ?? Infinity,
      earlier,
      onUnusable: why => this.#startAfresh(why)
    })
  }

  #addUsage({ wallMs, cpuMs, peakMemoryBytes }: Usage): void {
    const before = this.#usage
    this.#chargedMs += Math.max(wallMs, MIN_PART_MS)
    this.#usage = {
      wallMs: before.wallMs + wallMs,
      cpuMs: before.cpuMs + cpuMs,
      peakMemoryBytes: Math.max(before.peakMemoryBytes, peakMemoryBytes)
    }
  }
}
