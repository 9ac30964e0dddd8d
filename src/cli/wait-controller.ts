import { constants } from 'node:os'
import { NightshiftError } from '../model/errors.ts'
import { EXIT } from './output.ts'

/** Aborts on Ctrl-C, for commands without other cleanup. A second Ctrl-C kills the process. */
export function untilInterrupted(): AbortSignal {
  const stop = new AbortController()
  process.once('SIGINT', () => stop.abort(new NightshiftError('NS_E_ABORTED', 'you stopped the command')))
  return stop.signal
}

/** Lets `work` undo what it has begun on Ctrl-C or SIGTERM. */
export async function interruptibly<T>(what: string, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const interrupted = new AbortController()
  const abort = (): void => interrupted.abort(new NightshiftError('NS_E_ABORTED', `${what} was interrupted`))
  process.once('SIGINT', abort).once('SIGTERM', abort)
  return await work(interrupted.signal).finally(() => process.off('SIGINT', abort).off('SIGTERM', abort))
}

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

/** Why a command stops waiting for a job that has not ended. */
type AbortReason = 'timeout' | 'stalled' | NodeJS.Signals

/** Cancels a command's wait on a signal or timeout. A second signal exits the process. */
export class WaitController {
  readonly #controller = new AbortController()
  readonly #timer: NodeJS.Timeout | undefined
  readonly #timeoutS: number | undefined
  readonly #ignoresHangup: boolean
  #reason: AbortReason = 'timeout'

  /** @param ignoresHangup by default where no output goes to a terminal, because Node undoes what `nohup` set up */
  constructor(timeoutS?: number, ignoresHangup = !process.stdout.isTTY && !process.stderr.isTTY) {
    this.#timeoutS = timeoutS
    this.#ignoresHangup = ignoresHangup
    for (const signal of SIGNALS) process.on(signal, this.#onSignal)
    if (timeoutS !== undefined) this.#timer = setTimeout(() => this.abort('timeout'), timeoutS * 1000)
  }

  get signal(): AbortSignal {
    return this.#controller.signal
  }

  /** Whether the placement timeout expired, which is reported differently. */
  get isStalled(): boolean {
    return this.signal.aborted && this.#reason === 'stalled'
  }

  /** The reason, phrased to start a message. */
  get cause(): string {
    return this.#reason === 'timeout' ? `${this.#timeoutS ?? 0} s are over` : 'you stopped the command'
  }

  get exitCode(): number {
    if (this.#reason === 'stalled') return EXIT.notPlaced
    // Shell convention: 128 + signal number.
    return this.#reason === 'timeout' ? EXIT.timeout : 128 + constants.signals[this.#reason]
  }

  close(): void {
    for (const signal of SIGNALS) process.off(signal, this.#onSignal)
    clearTimeout(this.#timer)
  }

  [Symbol.dispose](): void {
    this.close()
  }

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    if (signal === 'SIGHUP' && this.#ignoresHangup) return
    if (this.signal.aborted) process.exit(128 + constants.signals[signal])
    this.abort(signal)
  }

  abort(reason: AbortReason): void {
    if (this.signal.aborted) return
    this.#reason = reason
    this.#controller.abort()
  }
}
