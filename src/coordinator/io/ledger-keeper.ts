import { balance, escrowAccount, peerAccount } from '../../ledger/accounts.ts'
import { type EntryPosition, entryPositionOf } from '../../ledger/journal-entry.ts'
import { databaseLines, seqOfLine } from '../../ledger/journal-lines.ts'
import { LedgerWatch } from '../../ledger/ledger-watch.ts'
import { entryTexts } from '../../ledger/stored-ledger.ts'
import { NightshiftError } from '../../model/errors.ts'
import { jobEnded } from '../../model/states.ts'
import { postedTo, promised } from '../billing/receipts.ts'
import type { CoordinatorState } from '../state.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/** Batch sizes, in journal entries. */
const REPLAY_BATCH = 500
const ARCHIVE_BATCH = 5000
/** Polling for pending writes to reach the disk. After the last try, the check is deferred to the next round. */
const FLUSH_TRIES = 200
const POLL_MS = 25

interface KeeperDeps extends Pick<CoordinatorIo, 'state' | 'store' | 'archive' | 'request'> {
  /** yields for at least `ms` */
  readonly pause: (ms: number) => Promise<void>
}

/**
 * Checks the on-disk journal against the in-memory ledger in the background, then archives old entries. Only checked
 * entries leave the database.
 */
export class LedgerKeeper {
  readonly #deps: KeeperDeps
  readonly #watch: LedgerWatch

  /** Requires a freshly loaded, and therefore verified, state. */
  constructor(deps: KeeperDeps) {
    this.#deps = deps
    this.#watch = new LedgerWatch(deps.state.ledger.snapshot())
  }

  /**
   * Runs one round. Not reentrant.
   * @throws NS_E_LEDGER if an invariant is violated; the ledger must not be used any further
   */
  async round(signal: AbortSignal): Promise<void> {
    await this.#check(signal)
    while (!signal.aborted) if (!(await this.#archiveBatch())) return
  }

  async #check(signal: AbortSignal): Promise<void> {
    const { state, pause } = this.#deps
    for (const _ of checkInvariants(state)) {
      await pause(0)
      if (signal.aborted) return
    }
    const ledger = state.ledger.snapshot()
    // recent entries may not be on disk yet
    for (let i = 0; i < FLUSH_TRIES && this.#watch.seq < ledger.head.seq; i++) {
      if (i > 0) await pause(POLL_MS)
      if (signal.aborted) return
      await this.#follow(ledger.head.seq, signal)
    }
    if (this.#watch.seq !== ledger.head.seq) return
    for (const _ of this.#watch.compare(ledger)) {
      await pause(0)
      if (signal.aborted) return
    }
  }

  async #follow(to: number, signal: AbortSignal): Promise<void> {
    let steps = 0
    for await (const text of entryTexts(this.#deps.store, this.#watch.seq + 1)) {
      this.#watch.follow(text)
      if (this.#watch.seq >= to || signal.aborted) return
      if (++steps % REPLAY_BATCH === 0) await this.#deps.pause(0)
    }
  }

  /** Returns true if a batch was archived, so more may remain. */
  async #archiveBatch(): Promise<boolean> {
    const { state, store, archive, request } = this.#deps
    const { ledger } = state
    const first = ledger.pruned.seq + 1
    const last = Math.min(ledger.prunable, this.#watch.seq, first + ARCHIVE_BATCH - 1)
    if (last < first) return false
    const lines: string[] = []
    let upTo: EntryPosition | undefined
    for await (const line of databaseLines(store, first)) {
      const seq = seqOfLine(line)
      if (seq !== undefined && seq > last) break
      lines.push(line)
      if (seq !== undefined) upTo = entryPositionOf(line)
    }
    if (upTo?.seq !== last) return false
    await archive.append(first, lines)
    await request({ kind: 'archived', upTo })
    return true
  }
}

const PEER = peerAccount('')

/** Steps of `checkInvariants` before it yields. */
const STEPS_PER_YIELD = 500

/**
 * Checks between turns that finished jobs have empty escrow, that issued and owed receipts equal the posted amounts,
 * and that each channel's receipts form a chain. The checks are independent, so turns may run at any yield.
 * @throws NS_E_LEDGER on the first violation
 */
function* checkInvariants(state: CoordinatorState): Generator<undefined, void> {
  let steps = 0
  for (const { record } of state.jobs.values()) {
    if (++steps % STEPS_PER_YIELD === 0) yield
    if (!jobEnded(record.state)) continue
    const escrow = state.ledger.account(escrowAccount(record.id))
    if (balance(escrow) !== 0n || escrow.debitsPending !== 0n)
      throw invariantError(`the escrow of ${record.id}, which has ended, keeps ${balance(escrow)} units`)
  }
  for (const channel of state.channels.values()) {
    if (++steps % STEPS_PER_YIELD === 0) yield
    const { payee, seq, cumulative, hash, unacked, acked } = channel
    let last = acked?.receipt
    for (const receipt of unacked) {
      if (
        last !== undefined &&
        (receipt.receipt.seq !== last.receipt.seq + 1 ||
          receipt.receipt.cumulative < last.receipt.cumulative ||
          receipt.receipt.prevHash !== last.hash)
      ) {
        throw invariantError(`receipt ${receipt.receipt.seq} to ${payee} does not follow receipt ${last.receipt.seq}`)
      }
      last = receipt
    }
    if (
      last !== undefined &&
      (last.receipt.seq !== seq || last.receipt.cumulative !== cumulative || last.hash !== hash)
    )
      throw invariantError(`the last receipt to ${payee} is ${last.receipt.seq}, the channel is at ${seq}`)
  }
  for (const { id } of state.ledger.accounts()) {
    if (++steps % STEPS_PER_YIELD === 0) yield
    if (state.ahead.size > 0) return
    if (!id.startsWith(PEER)) continue
    const worker = id.slice(PEER.length)
    const channel = state.channels.get(worker)
    const receipted = channel === undefined ? 0n : promised(channel)
    if (receipted !== postedTo(state, worker))
      throw invariantError(
        `receipts to ${worker} account for ${receipted} units, ${postedTo(state, worker)} are posted`
      )
  }
}

function invariantError(what: string): NightshiftError {
  return new NightshiftError('NS_E_LEDGER', `ledger invariant violated: ${what}`, {
    remedy: 'keep the data directory and see "nightshift ledger verify"'
  })
}
