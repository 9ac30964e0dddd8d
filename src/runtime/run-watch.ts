import pLimit from 'p-limit'
import { errorMessage } from '../model/errors.ts'
import type { Limits, RunGate } from '../model/task.ts'
import { isDiskLow } from '../fs/disk-reserve.ts'
import { areaFull, cancelledFailure, type Failure, sandboxFailure, TaskFailure, timeoutFailure } from './failures.ts'

/** A deadline that stands still while the task it measures is paused. Times are in milliseconds. */
export class RunClock {
  readonly #onEnd: () => void
  #leftMs = 0
  #ranMs = 0
  #since: number | undefined
  #timer: NodeJS.Timeout | undefined
  #isPaused = false

  constructor(onEnd: () => void) {
    this.#onEnd = onEnd
  }

  /** Time it has run, pauses left out. */
  get ranMs(): number {
    return this.#ranMs + (this.#since === undefined ? 0 : performance.now() - this.#since)
  }

  get isPaused(): boolean {
    return this.#isPaused
  }

  /** From now on the deadline is `ms` of running time away. */
  restart(ms: number): void {
    this.#halt()
    // with none left it would pass for stopped, and not run after a pause
    this.#leftMs = Math.max(1, ms)
    if (!this.#isPaused) this.#run()
  }

  pause(): void {
    if (this.#isPaused) return
    this.#isPaused = true
    this.#halt()
  }

  resume(): void {
    if (!this.#isPaused) return
    this.#isPaused = false
    if (this.#leftMs > 0) this.#run()
  }

  stop(): void {
    this.#halt()
    this.#leftMs = 0
  }

  #run(): void {
    this.#since = performance.now()
    this.#timer = setTimeout(this.#onEnd, this.#leftMs)
  }

  #halt(): void {
    clearTimeout(this.#timer)
    if (this.#since === undefined) return
    const ran = performance.now() - this.#since
    this.#since = undefined
    this.#ranMs += ran
    this.#leftMs = Math.max(1, this.#leftMs - ran)
  }
}

/** Time between two checks of a running program, milliseconds. */
const CHECK_MS = 100
/** A program that runs for longer than this after it was ended is out of reach, milliseconds. */
const MAX_END_MS = 30_000
/**
 * Processor time in one pause, milliseconds. The kernel lets some system calls run to their end first, and an app can
 * make those take hours.
 */
const MOST_PAUSED_CPU_MS = 10_000

/**
 * Node has four threads for all work with files, that of the database and the look at the disk among it. An app can
 * keep one waiting that lists its folder.
 */
const fewChecks = pLimit(2)

interface RunBounds {
  readonly limits: Limits
  readonly signal: AbortSignal
  readonly gate: RunGate | undefined
  /**
   * What programs of the same task took that were said to be missing, milliseconds. It counts as this one's time: an
   * app can do all its work, and then say so itself.
   */
  readonly spentMs?: number
}

/** A running program, as its watch sees it. */
export interface Watched {
  /** a folder on the disk to which it may write */
  readonly folder: string
  /** Returns the limit that it has reached, if any. */
  check: () => Promise<Failure | undefined>
  /** Holds it to the cores that are lent now. Returns why it has to end where that cannot be done. */
  limitCores: () => Promise<Failure | undefined>
  /** its processor time as `limitCores` last read it, milliseconds */
  readonly cpuMs?: number
  setPaused: (isPaused: boolean) => Promise<void>
  kill: () => Promise<void> | void
}

/** Pauses a running program with its gate, and ends it at a limit of its task, or when the signal aborts. */
export class RunWatch {
  readonly #program: Watched
  readonly #gate: RunGate | undefined
  readonly #signal: AbortSignal
  readonly #clock: RunClock
  readonly #spentMs: number
  readonly #onAbort = (): void =>
    this.#stop(this.#signal.reason instanceof TaskFailure ? this.#signal.reason.failure : cancelledFailure())
  readonly #leaveGate: (() => void) | undefined
  #gateTurns: Promise<void> = Promise.resolve()
  readonly #lookTimers: NodeJS.Timeout[] = []
  #endTimer: NodeJS.Timeout | undefined
  /** the one that it is in, with the processor time that was first read in it */
  #pause: { cpuMs?: number } | undefined
  #isOver = false
  #giveUp: () => void = () => undefined
  /** resolves when the program does not end though it was killed */
  readonly lost = new Promise<void>(resolve => {
    this.#giveUp = resolve
  })
  /** why the program was ended, if it was */
  stopped: Failure | undefined

  constructor({ limits, signal, gate, spentMs = 0 }: RunBounds, program: Watched) {
    this.#spentMs = spentMs
    this.#program = program
    this.#gate = gate
    this.#signal = signal
    this.#clock = new RunClock(() => this.#stop(timeoutFailure(limits)))
    signal.addEventListener('abort', this.#onAbort, { once: true })
    if (signal.aborted) this.#onAbort()
    this.#clock.restart(limits.wallMs - spentMs)
    this.#leaveGate = gate?.onChange(() => this.#followGate())
    if (gate?.isOpen === false) this.#followGate()
    this.#repeat(async () => await fewChecks(async () => (this.#isOver ? undefined : await program.check())))
    // apart from the checks, which an app can make take minutes
    this.#repeat(async () => await this.#limitCores())
    this.#repeat(async () => ((await isDiskLow(program.folder)) ? areaFull('disk', limits) : undefined))
  }

  /** Pauses are left out. */
  get ranMs(): number {
    return this.#spentMs + this.#clock.ranMs
  }

  /** To be called when the program has ended. */
  end(): void {
    this.#isOver = true
    this.#clock.stop()
    this.#leaveGate?.()
    for (const timer of this.#lookTimers) clearTimeout(timer)
    clearTimeout(this.#endTimer)
    this.#signal.removeEventListener('abort', this.#onAbort)
  }

  /** Looks again and again, with a rest after each look, and ends the program at the first failure. */
  #repeat(look: () => Promise<Failure | undefined>): void {
    const timer = setTimeout(() => {
      look().then(
        failure => {
          if (failure !== undefined) this.#stop(failure)
          if (!this.#isOver) timer.refresh()
        },
        (error: unknown) => this.#stop(sandboxFailure(errorMessage(error)))
      )
    }, CHECK_MS)
    this.#lookTimers.push(timer)
  }

  async #limitCores(): Promise<Failure | undefined> {
    const pause = this.#pause
    const failure = await this.#program.limitCores()
    if (failure !== undefined || pause === undefined || pause !== this.#pause) return failure
    const { cpuMs = 0 } = this.#program
    pause.cpuMs ??= cpuMs
    return cpuMs - pause.cpuMs > MOST_PAUSED_CPU_MS ? cancelledFailure() : undefined
  }

  #followGate(): void {
    this.#gateTurns = this.#gateTurns
      .then(async () => {
        const shut = this.#gate?.isOpen === false
        // the gate may have changed again meanwhile, and nothing can be paused twice
        if (!this.#isOver && this.stopped === undefined && shut !== this.#clock.isPaused) await this.#setPaused(shut)
      })
      .catch(() => {
        // the machine's owner comes first: what cannot be paused is ended
        this.#stop(cancelledFailure())
      })
  }

  async #setPaused(isPaused: boolean): Promise<void> {
    this.#pause = undefined
    await this.#program.setPaused(isPaused)
    if (isPaused) this.#pause = {}
    if (isPaused) this.#clock.pause()
    else this.#clock.resume()
  }

  #stop(failure: Failure): void {
    if (this.stopped !== undefined || this.#isOver) return
    this.stopped = failure
    this.#endTimer = setTimeout(this.#giveUp, MAX_END_MS)
    // at once: processes that make others faster than they are stopped would keep the gate from its turn
    void this.#program.kill()
    void this.#gateTurns.then(async () => {
      // a frozen program does not end
      if (this.#clock.isPaused) await this.#setPaused(false).catch(() => undefined)
      await this.#program.kill()
    })
  }
}
