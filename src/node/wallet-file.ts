import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { TokenBucket } from '../util/limits/rate.ts'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'
import type { Logger } from '../util/logger.ts'
import { type CoordinatorAccount, coordinatorAccounts, type DayOfWork, daysOfWork } from '../worker/reports.ts'
import type { WorkerState } from '../worker/state.ts'
import { systemClock } from './system-services.ts'
import { FailureStreak } from '../util/failure-streak.ts'

/** Coordinator accounts and daily earnings, for the "wallet" command to read while the worker is stopped. */
const WALLET_FILE = 'wallet.json'
const WRITE_MS = 500
/**
 * Rate limit against write amplification: an untrusted peer can grow the file to megabytes and dirty it with a few
 * bytes.
 */
const WRITE_RATE_CHARS = { perSecond: 64 * 1024, burst: 256 * 1024 } as const

interface WorkerWallet {
  readonly coordinators: readonly CoordinatorAccount[]
  readonly days: readonly DayOfWork[]
}

/** The file as data format 1 left it, until the worker starts again. */
interface Format1Wallet {
  readonly coordinators: readonly (Omit<CoordinatorAccount, 'reputation'> & {
    readonly conduct: CoordinatorAccount['reputation']
  })[]
}

function upgradeWallet(wallet: Format1Wallet): WorkerWallet {
  return {
    ...wallet,
    days: [],
    coordinators: wallet.coordinators.map(account => ({ ...account, reputation: account.conduct }))
  }
}

/**
 * Works whether or not the worker is running. Undefined if none has ever run here.
 * @throws NS_E_DATA_CORRUPT
 */
export async function readWallet(dataDir: string): Promise<WorkerWallet | undefined> {
  const file = join(dataDir, WALLET_FILE)
  const text = await readFile(file, 'utf8').catch(() => undefined)
  if (text === undefined) return undefined
  try {
    const wallet = JSON.parse(text) as WorkerWallet | Format1Wallet
    return 'days' in wallet ? wallet : upgradeWallet(wallet)
  } catch {
    throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is corrupt`, {
      remedy: 'start the worker again: it replaces the file'
    })
  }
}

/** Keeps the file up to date. The worker itself never reads it. */
export class WalletFile {
  readonly #file: string
  readonly #state: WorkerState
  readonly #log: Logger
  readonly #timer: NodeJS.Timeout
  readonly #rate = new TokenBucket(WRITE_RATE_CHARS.perSecond, WRITE_RATE_CHARS.burst, performance.now())
  #written = ''
  readonly #writes = new FailureStreak()
  #writing: Promise<void> = Promise.resolve()

  constructor(dataDir: string, state: WorkerState, log: Logger) {
    this.#file = join(dataDir, WALLET_FILE)
    this.#state = state
    this.#log = log
    this.#timer = setInterval(() => {
      this.#writing = this.#writing.then(async () => await this.#write())
    }, WRITE_MS)
  }

  async close(): Promise<void> {
    clearInterval(this.#timer)
    await this.#writing
    await this.#write(true)
  }

  /** @param isFinal the worker is stopping, so all coordinators are recorded as disconnected */
  async #write(isFinal = false): Promise<void> {
    if (!isFinal && this.#rate.take(0, performance.now()) > 0) return
    const coordinators = coordinatorAccounts(this.#state, systemClock.now()).map(account =>
      isFinal ? { ...account, connected: false, admitted: false } : account
    )
    const wallet: WorkerWallet = { coordinators, days: daysOfWork(this.#state) }
    const text = JSON.stringify(wallet)
    this.#rate.take(text.length, performance.now())
    if (text === this.#written) return
    try {
      await replaceFile(this.#file, text)
      this.#written = text
      this.#writes.succeeded()
    } catch (err) {
      this.#writes.failed(() => this.#log.warn({ err }, 'the file that "wallet peers" shows could not be written'))
    }
  }
}
