import { NightshiftError } from '../model/errors.ts'
import { type Account, available, emptyAccount, type Hold, isUnused, MINT } from './accounts.ts'
import { type Entry, entryPositionAfter } from './journal-entry.ts'
import type { LedgerState } from './ledger.ts'
import { Replay } from './stored-ledger.ts'

const STEPS_PER_YIELD = 1000

/**
 * A shadow ledger replayed from the on-disk journal. Divergence from memory means a bug or corruption, and the
 * coordinator must stop.
 */
export class LedgerWatch {
  readonly #replay: Replay

  /** @param start a ledger that was just verified */
  constructor(start: LedgerState) {
    this.#replay = new Replay(start)
  }

  /** sequence number of the last replayed entry */
  get seq(): number {
    return this.#replay.head.seq
  }

  /**
   * Replays the next stored entry.
   * @throws NS_E_LEDGER if it is out of order, corrupt or invalid
   */
  follow(text: string): void {
    if (entryPositionAfter(this.#replay.head, text) === undefined)
      throw violated(`entry ${this.seq + 1} of the journal is missing on the disk, or is not what was written`)
    this.#replay.enter(JSON.parse(text) as Entry, true)
  }

  /**
   * Compares the ledger in memory with this one, at the same entry, and checks that it balances.
   * Yields often, so that the event loop can run between two steps.
   * @throws NS_E_LEDGER naming the first difference
   */
  *compare(ledger: LedgerState): Generator<undefined, void> {
    if (ledger.head.hash !== this.#replay.head.hash)
      throw violated(
        `the head in memory is entry ${ledger.head.seq} (${ledger.head.hash.slice(0, 12)}), ` +
          `the journal has ${this.#replay.head.hash.slice(0, 12)} there`
      )
    const { accounts, holds } = this.#replay.balances
    let steps = 0
    const sums = { posted: 0n, pending: 0n }
    for (const account of ledger.accounts.values()) {
      sameAccount(account, accounts.get(account.id) ?? emptyAccount(account.id))
      sums.posted += account.creditsPosted - account.debitsPosted
      sums.pending += account.debitsPending - account.creditsPending
      if (++steps % STEPS_PER_YIELD === 0) yield
    }
    for (const account of accounts.values()) {
      if (!ledger.accounts.has(account.id) && !isUnused(account))
        throw violated(`account ${account.id} is missing in memory`)
      if (++steps % STEPS_PER_YIELD === 0) yield
    }
    if (sums.posted !== 0n || sums.pending !== 0n)
      throw violated(`debits and credits differ by ${sums.posted} posted and ${sums.pending} pending units`)
    const open = new Map<string, bigint>()
    for (const hold of ledger.holds.values()) {
      sameHold(hold, holds.get(hold.id))
      open.set(hold.debit, (open.get(hold.debit) ?? 0n) + hold.amount)
      if (++steps % STEPS_PER_YIELD === 0) yield
    }
    if (holds.size !== ledger.holds.size)
      throw violated(`${ledger.holds.size} holds are open in memory, ${holds.size} by the journal`)
    for (const { id, debitsPending } of ledger.accounts.values()) {
      if (debitsPending !== (open.get(id) ?? 0n))
        throw violated(`account ${id} has ${debitsPending} units pending, its open holds are for ${open.get(id) ?? 0n}`)
      if (++steps % STEPS_PER_YIELD === 0) yield
    }
  }
}

function sameAccount(actual: Account, expected: Account): void {
  for (const sum of ['debitsPending', 'debitsPosted', 'creditsPending', 'creditsPosted'] as const) {
    if (actual[sum] !== expected[sum])
      throw violated(`account ${actual.id} has ${sum} ${actual[sum]}, the journal adds up to ${expected[sum]}`)
    if (actual[sum] < 0n) throw violated(`account ${actual.id} has ${sum} ${actual[sum]}`)
  }
  if (actual.id !== MINT && available(actual) < 0n)
    throw violated(`account ${actual.id} is negative: ${available(actual)} units`)
}

function sameHold(actual: Hold, expected: Hold | undefined): void {
  if (expected === undefined) throw violated(`hold ${actual.id} is open in memory, the journal has it posted or voided`)
  if (actual.debit !== expected.debit || actual.credit !== expected.credit || actual.amount !== expected.amount)
    throw violated(`hold ${actual.id} is another one than the journal has`)
}

function violated(what: string): NightshiftError {
  return new NightshiftError('NS_E_LEDGER', `the ledger is wrong: ${what}`, {
    remedy: 'keep the data directory and see "nightshift ledger verify"'
  })
}
