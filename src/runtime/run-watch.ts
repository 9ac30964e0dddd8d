import { createSemaphore } from '../util/limits/semaphore.ts'
import { errorMessage } from '../model/errors.ts'
import type { Limits, RunGate, TaskIo } from '../model/task.ts'
import { isDiskLow } from '../fs/disk-reserve.ts'
import {
  resultQuotaFailure,
  cancelledFailure,
  type Failure,
  sandboxFailure,
  TaskFailure,
  timeoutFailure
} from './failures.ts'
import { RunClock } from './run-clock.ts'
import type { LogCapture } from './log-capture.ts'

/** Polling interval. */
const CHECK_MS = 100
/** A program that survives a kill for this long is considered lost. */
const KILL_TIMEOUT_MS = 30_000
/** CPU time allowed per pause. Freezing waits for some system calls, which an app can stretch to hours. */
const MAX_PAUSED_CPU_MS = 10_000

/** An app can block a directory listing, so keep two of libuv's four threads for the database and disk checks. */
const checkLimiter = createSemaphore(2)

/** What a program and a container both run under. */
export interface RunBounds extends Pick<TaskIo, 'onCpu' | 'onStart'> {
  readonly limits: Limits
  readonly logs: LogCapture
  /** current CPU limit */
  readonly cores: () => number
  readonly signal: AbortSignal
  readonly gate: RunGate | undefined
  /**
   * Time used by earlier entry commands that were reported missing. It counts towards the limit, because an app could
   * do its work and then fake that error.
   */
  readonly spentMs?: number
}

export interface Watched {
  /** a directory on the disk it writes to */
  readonly dir: string
  /** Returns the limit that it has reached, if any. */
  check: () => Promise<Failure | undefined>
  /** Applies the current CPU limit. Returns a failure if it must be killed instead. */
  limitCores: () => Promise<Failure | undefined>
  /** CPU time as last read by `limitCores` */
  readonly cpuMs?: number
  setPaused: (isPaused: boolean) => Promise<void>
  kill: () => Promise<void> | void
  /** Sends SIGTERM to the app. Without it, a planned stop just waits for the kill. */
  terminate?: () => Promise<void>
}

/** Supervises a program: pauses it while its gate is closed, and kills it on abort or when it exceeds a limit. */
export class RunWatch {
  readonly #program: Watched
  readonly #gate: RunGate | undefined
  readonly #signal: AbortSignal
  readonly #clock: RunClock
  readonly #spentMs: number
  readonly #onAbort = (): void =>
    this.#stop(this.#signal.reason instanceof TaskFailure ? this.#signal.reason.failure : cancelledFailure())
  readonly #unsubscribeGate: (() => void) | undefined
  #gateQueue: Promise<void> = Promise.resolve()
  readonly #pollTimers: NodeJS.Timeout[] = []
  #endTimer: NodeJS.Timeout | undefined
  /** the current pause and its first CPU reading */
  #pause: { cpuMs?: number } | undefined
  #isOver = false
  #giveUp: () => void = () => undefined
  /** resolves if the program survives being killed */
  readonly lost = new Promise<void>(resolve => (this.#giveUp = resolve))
  /** why the program was killed, if it was */
  stopped: Failure | undefined

  constructor({ limits, signal, gate, spentMs = 0 }: Omit<RunBounds, 'logs' | 'cores'>, program: Watched) {
    this.#spentMs = spentMs
    this.#program = program
    this.#gate = gate
    this.#signal = signal
    this.#clock = new RunClock(() => this.#stop(timeoutFailure(limits)))
    signal.addEventListener('abort', this.#onAbort, { once: true })
    if (signal.aborted) this.#onAbort()
    this.#clock.restart(limits.wallMs - spentMs)
    this.#unsubscribeGate = gate?.onChange(() => this.#followGate())
    if (gate?.isOpen === false) this.#followGate()
    gate?.attach?.({
      ranMs: () => this.ranMs,
      whileFrozen: async work => await this.#whileFrozen(work),
      terminate: () => void program.terminate?.().catch(() => undefined)
    })
    this.#repeat(async () => await checkLimiter(async () => (this.#isOver ? undefined : await program.check())))
    // separate loops, because an app can stall `check` for minutes
    this.#repeat(async () => await this.#limitCores())
    this.#repeat(async () => (isDiskLow(program.dir) ? resultQuotaFailure('disk', limits) : undefined))
  }

  /** Excludes pauses. */
  get ranMs(): number {
    return this.#spentMs + this.#clock.ranMs
  }

  /** Call after the program exits. */
  end(): void {
    this.#isOver = true
    this.#clock.stop()
    this.#unsubscribeGate?.()
    for (const timer of this.#pollTimers) clearTimeout(timer)
    clearTimeout(this.#endTimer)
    this.#signal.removeEventListener('abort', this.#onAbort)
  }

  /** Repeats a check with a delay after each run, and kills the program at the first failure. */
  #repeat(poll: () => Promise<Failure | undefined>): void {
    const timer = setTimeout(() => {
      poll().then(
        failure => {
          if (failure !== undefined) this.#stop(failure)
          if (!this.#isOver) timer.refresh()
        },
        (error: unknown) => this.#stop(sandboxFailure(errorMessage(error)))
      )
    }, CHECK_MS)
    this.#pollTimers.push(timer)
  }

  async #limitCores(): Promise<Failure | undefined> {
    const pause = this.#pause
    const failure = await this.#program.limitCores()
    if (failure !== undefined || pause === undefined || pause !== this.#pause) return failure
    const { cpuMs = 0 } = this.#program
    pause.cpuMs ??= cpuMs
    return cpuMs - pause.cpuMs > MAX_PAUSED_CPU_MS ? cancelledFailure() : undefined
  }

  #followGate(): void {
    this.#gateQueue = this.#gateQueue
      .then(async () => {
        const shut = this.#gate?.isOpen === false
        // the gate may have changed again, and pausing twice is an error
        if (!this.#isOver && this.stopped === undefined && shut !== this.#clock.isPaused) await this.#setPaused(shut)
      })
      .catch(() => {
        // the owner has priority, so kill what cannot be paused
        this.#stop(cancelledFailure())
      })
  }

  /** Waits its turn among the gate's changes, so that the app cannot be resumed during `work`. */
  async #whileFrozen<T>(work: () => Promise<T>): Promise<T | undefined> {
    const done = this.#gateQueue.then(async () => {
      if (this.#isOver || this.stopped !== undefined) return undefined
      if (this.#clock.isPaused) return await work()
      try {
        await this.#setPaused(true)
      } catch {
        // it has just exited, or was frozen only in part
        await this.#setPaused(false).catch(() => undefined)
        return undefined
      }
      return await work().finally(async () => await this.#setPaused(false).catch(() => this.#stop(cancelledFailure())))
    })
    this.#gateQueue = done.then(
      () => undefined,
      () => undefined
    )
    return await done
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
    this.#endTimer = setTimeout(this.#giveUp, KILL_TIMEOUT_MS)
    // kill immediately: a fork bomb could hold up the pending pause
    void this.#program.kill()
    void this.#gateQueue.then(async () => {
      // a frozen program cannot exit
      if (this.#clock.isPaused) await this.#setPaused(false).catch(() => undefined)
      await this.#program.kill()
    })
  }
}
