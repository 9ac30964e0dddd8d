import { setTimeout as delay } from 'node:timers/promises'
import { LedgerKeeper } from '../coordinator/io/ledger-keeper.ts'
import { asNightshiftError } from '../model/errors.ts'
import type { Logger } from '../util/logger.ts'

/** Interval between scheduled rounds. */
const ROUND_MS = 60_000

/** Periodically verifies a running coordinator's ledger and archives its journal. */
export class LedgerMaintenance {
  readonly #keeper: LedgerKeeper
  readonly #log: Logger
  readonly #onInvalid: (error: Error) => void
  readonly #closing = new AbortController()
  readonly #timer: NodeJS.Timeout
  #running: Promise<void> | undefined
  #isRerunRequested = false

  /** @param onInvalid called if the ledger fails verification and must no longer be used */
  constructor(
    ledger: Omit<ConstructorParameters<typeof LedgerKeeper>[0], 'pause'>,
    log: Logger,
    onInvalid: (error: Error) => void
  ) {
    this.#keeper = new LedgerKeeper({ ...ledger, pause: yieldOrSleep })
    this.#log = log
    this.#onInvalid = onInvalid
    this.#timer = setInterval(() => this.start(), ROUND_MS)
    this.start()
  }

  /** Starts a round now, or after the current one. */
  start(): void {
    if (this.#closing.signal.aborted) return
    if (this.#running !== undefined) {
      this.#isRerunRequested = true
      return
    }
    this.#isRerunRequested = false
    this.#running = this.#round().finally(() => {
      this.#running = undefined
      if (this.#isRerunRequested) this.start()
    })
  }

  async close(): Promise<void> {
    this.#stop()
    await this.#running
  }

  #stop(): void {
    this.#closing.abort()
    clearInterval(this.#timer)
  }

  async #round(): Promise<void> {
    try {
      await this.#keeper.round(this.#closing.signal)
    } catch (thrown) {
      if (this.#closing.signal.aborted) return
      const error = asNightshiftError(thrown)
      if (error.code !== 'NS_E_LEDGER' && error.code !== 'NS_E_DATA_CORRUPT') {
        this.#log.warn({ err: error }, 'the journal could not be archived; will retry')
        return
      }
      this.#log.error({ code: error.code, err: error }, 'the ledger is invalid: leases and payments have stopped')
      this.#stop()
      this.#onInvalid(error)
    }
  }
}

/** Yields to the event loop, or sleeps if `ms` is positive. */
export async function yieldOrSleep(ms: number): Promise<void> {
  if (ms > 0) await delay(ms)
  else await new Promise<void>(resolve => setImmediate(resolve))
}
