import { LazyWrite } from '../kernel/collection.ts'
import { NightshiftError } from '../model/errors.ts'
import { type Signer, sortable, type Write } from '../model/services.ts'
import {
  type Account,
  available,
  emptyAccount,
  encodeAccount,
  type Hold,
  isUnused,
  type LedgerBalances,
  MINT
} from './accounts.ts'
import { type Checkpoint, signCheckpoint } from './checkpoint.ts'
import {
  chain,
  type Booking,
  type Entry,
  type EntryTransfer,
  GENESIS_HASH,
  type EntryPosition,
  type Transfer
} from './journal-entry.ts'

export const LEDGER_KEYS = {
  account: 'ledger/account/',
  entry: 'ledger/entry/',
  hold: 'ledger/hold/',
  key: 'ledger/key/',
  head: 'ledger/head',
  checkpoint: 'ledger/checkpoint/',
  /** the last entry that only the archive has */
  pruned: 'ledger/pruned'
} as const

export interface LedgerState extends LedgerBalances {
  readonly head: EntryPosition
  /**
   * Idempotency keys of bookings with direct transfers, mapped to their entries; holds are deduplicated by ID. Pruning
   * drops all but client-supplied keys, since stored state then shows that the booking was applied.
   */
  readonly keys: ReadonlyMap<string, number>
  readonly lastAt: number
  /** the latest ones, oldest first */
  readonly checkpoints: readonly Checkpoint[]
  /** only the archive has the entries up to this one */
  readonly pruned: EntryPosition
}

/** Prefix of client-supplied idempotency keys, which may be retried at any time. */
export const CLIENT_KEY_PREFIX = 'top-up:'

const GENESIS: EntryPosition = { seq: 0, hash: GENESIS_HASH }

export const EMPTY_LEDGER: LedgerState = {
  accounts: new Map(),
  holds: new Map(),
  keys: new Map(),
  head: GENESIS,
  lastAt: 0,
  checkpoints: [],
  pruned: GENESIS
}

/**
 * The ledger in memory. It applies commands and returns what to store. The caller
 * writes that in one synced batch with the state that belongs to the command.
 */
export class Ledger {
  readonly #accounts: Map<string, Account>
  readonly #holds: Map<string, Hold>
  readonly #keys: Map<string, number>
  #head: EntryPosition
  #lastAt: number
  #checkpoints: readonly Checkpoint[]
  #pruned: EntryPosition

  constructor(state: LedgerState) {
    this.#accounts = new Map(state.accounts)
    this.#holds = new Map(state.holds)
    this.#keys = new Map(state.keys)
    this.#head = state.head
    this.#lastAt = state.lastAt
    this.#checkpoints = state.checkpoints
    this.#pruned = state.pruned
  }

  /** A copy that later commands do not change. */
  snapshot(): LedgerState {
    return {
      accounts: new Map(this.#accounts),
      holds: new Map(this.#holds),
      keys: new Map(this.#keys),
      head: this.#head,
      lastAt: this.#lastAt,
      checkpoints: this.#checkpoints,
      pruned: this.#pruned
    }
  }

  account(id: string): Account {
    return this.#accounts.get(id) ?? emptyAccount(id)
  }

  accounts(): Iterable<Account> {
    return this.#accounts.values()
  }

  holds(): Iterable<Hold> {
    return this.#holds.values()
  }

  /** accounts and holds; changes with every command */
  get view(): LedgerBalances {
    return { accounts: this.#accounts, holds: this.#holds }
  }

  get head(): EntryPosition {
    return this.#head
  }
  get lastAt(): number {
    return this.#lastAt
  }
  get pruned(): EntryPosition {
    return this.#pruned
  }
  get checkpoint(): Checkpoint | undefined {
    return this.#checkpoints.at(-1)
  }

  /** Entries up to the last checkpoint but one may leave the database. */
  get prunable(): number {
    return this.#checkpoints.at(-2)?.seq ?? 0
  }

  /** Signs the present balances. A second checkpoint at the same entry replaces the first. */
  takeCheckpoint(at: number, signer: Signer): readonly Write[] {
    const taken = signCheckpoint(this.#head, this.#accounts.values(), this.#holds.values(), at, signer)
    this.#checkpoints = [...this.#checkpoints.filter(({ seq }) => seq < taken.seq), taken]
    return [{ key: LEDGER_KEYS.checkpoint + sortable(taken.seq), value: JSON.stringify(taken) }]
  }

  /**
   * Removes archived entries, their keys (unless client-supplied) and all but the last two checkpoints.
   * @throws NS_E_LEDGER if the entries are still needed or already pruned
   */
  prune(upTo: EntryPosition): readonly Write[] {
    if (upTo.seq <= this.#pruned.seq || upTo.seq > this.prunable) {
      throw new NightshiftError(
        'NS_E_LEDGER',
        `the journal cannot be pruned up to entry ${upTo.seq}: ` +
          `it is up to ${this.#pruned.seq}, and may be up to ${this.prunable}`
      )
    }
    const writes: Write[] = [{ key: LEDGER_KEYS.pruned, value: encodePosition(upTo) }]
    for (let seq = this.#pruned.seq + 1; seq <= upTo.seq; seq++)
      writes.push({ key: LEDGER_KEYS.entry + sortable(seq), value: undefined })
    for (const [key, seq] of this.#keys) {
      // keys are in the order of their entries
      if (seq > upTo.seq) break
      if (key.startsWith(CLIENT_KEY_PREFIX)) continue
      this.#keys.delete(key)
      writes.push({ key: LEDGER_KEYS.key + key, value: undefined })
    }
    for (const { seq } of this.#checkpoints.slice(0, -2))
      if (seq <= upTo.seq) writes.push({ key: LEDGER_KEYS.checkpoint + sortable(seq), value: undefined })
    this.#checkpoints = this.#checkpoints.filter(({ seq }, i) => seq > upTo.seq || i >= this.#checkpoints.length - 2)
    this.#pruned = { seq: upTo.seq, hash: upTo.hash }
    return writes
  }

  /**
   * Applies a command, completely or not at all. A repeated command changes nothing.
   * @throws NS_E_FUNDS when an account other than mint would go negative
   * @throws NS_E_LEDGER for a hold taken twice, a post or void of a hold that is
   * not pending, or an amount that is not positive
   */
  apply(command: Booking): { readonly entry?: Entry; readonly writes: readonly Write[] } {
    if (this.#keys.has(command.key)) return { writes: [] }
    const draft: Draft = { accounts: new Map(), holds: new Map() }
    const lines = command.transfers.map(transfer => this.#applyOne(transfer, draft))
    const { entry, text } = chain(this.#head, command, lines)
    const head = { seq: entry.seq, hash: entry.hash }
    const writes: Write[] = [
      { key: LEDGER_KEYS.entry + sortable(entry.seq), value: text },
      new LazyWrite(LEDGER_KEYS.head, head, encodePosition)
    ]
    for (const [id, account] of draft.accounts) {
      // drop empty accounts: Sybil keys could create any number through voided leases
      if (isUnused(account)) {
        this.#accounts.delete(id)
        writes.push({ key: LEDGER_KEYS.account + id, value: undefined })
        continue
      }
      this.#accounts.set(id, account)
      writes.push(new LazyWrite(LEDGER_KEYS.account + id, account, encodeAccount))
    }
    for (const [id, hold] of draft.holds) {
      if (hold === undefined) this.#holds.delete(id)
      else this.#holds.set(id, hold)
      writes.push(
        hold === undefined
          ? { key: LEDGER_KEYS.hold + id, value: undefined }
          : new LazyWrite(LEDGER_KEYS.hold + id, hold, encodeHold)
      )
    }
    if (command.transfers.some(({ kind }) => kind === 'direct')) {
      this.#keys.set(command.key, entry.seq)
      writes.push({ key: LEDGER_KEYS.key + command.key, value: String(entry.seq) })
    }
    this.#head = head
    this.#lastAt = entry.at
    return { entry, writes }
  }

  #applyOne(transfer: Transfer, draft: Draft): EntryTransfer {
    if (transfer.kind === 'direct' || transfer.kind === 'hold') {
      const { kind, debit, credit, amount } = transfer
      checkTransfer(transfer, draft.accounts.get(debit) ?? this.account(debit))
      const [from, to] = [this.#drafted(debit, draft), this.#drafted(credit, draft)]
      if (kind === 'direct') {
        from.debitsPosted += amount
        to.creditsPosted += amount
      } else {
        if (this.#pending(transfer.holdId, draft) !== undefined)
          throw new NightshiftError('NS_E_LEDGER', `hold ${transfer.holdId} is taken already`)
        draft.holds.set(transfer.holdId, { id: transfer.holdId, debit, credit, amount })
        from.debitsPending += amount
        to.creditsPending += amount
      }
      return { ...transfer, amount: amount.toString() }
    }
    const hold = this.#pending(transfer.holdId, draft)
    if (hold === undefined) {
      throw new NightshiftError(
        'NS_E_LEDGER',
        `hold ${transfer.holdId} cannot be ${ENDED[transfer.kind]}: it is not pending`
      )
    }
    const amount = transfer.kind === 'reduce' ? transfer.amount : hold.amount
    if (amount < 0n || amount > hold.amount)
      throw new NightshiftError('NS_E_LEDGER', `hold ${hold.id} of ${hold.amount} units cannot be reduced by ${amount}`)
    draft.holds.set(hold.id, transfer.kind === 'reduce' ? { ...hold, amount: hold.amount - amount } : undefined)
    const [from, to] = [this.#drafted(hold.debit, draft), this.#drafted(hold.credit, draft)]
    from.debitsPending -= amount
    to.creditsPending -= amount
    if (transfer.kind === 'post') {
      from.debitsPosted += amount
      to.creditsPosted += amount
    }
    return {
      kind: transfer.kind,
      holdId: hold.id,
      debit: hold.debit,
      credit: hold.credit,
      amount: amount.toString(),
      ref: transfer.ref
    }
  }

  #pending(holdId: string, { holds }: Draft): Hold | undefined {
    return holds.has(holdId) ? holds.get(holdId) : this.#holds.get(holdId)
  }

  /** The command's own copy of an account. */
  #drafted(id: string, { accounts }: Draft): Mutable<Account> {
    const known = accounts.get(id)
    if (known !== undefined) return known
    const { debitsPending, debitsPosted, creditsPending, creditsPosted } = this.account(id)
    const copy = { id, debitsPending, debitsPosted, creditsPending, creditsPosted }
    accounts.set(id, copy)
    return copy
  }
}

type Mutable<T> = { -readonly [Key in keyof T]: T[Key] }

/** A booking's changes, staged until all its transfers are validated. */
interface Draft {
  readonly accounts: Map<string, Mutable<Account>>
  /** undefined for a hold that the command posts or voids */
  readonly holds: Map<string, Hold | undefined>
}

const ENDED = { reduce: 'reduced', post: 'posted', void: 'voided' }

function checkTransfer(transfer: Transfer & { kind: 'direct' | 'hold' }, debit: Account): void {
  if (transfer.amount < 0n)
    throw new NightshiftError('NS_E_LEDGER', `an amount may not be negative: ${transfer.amount}`)
  if (transfer.debit === transfer.credit)
    throw new NightshiftError('NS_E_LEDGER', `a transfer needs two accounts, not ${transfer.debit} twice`)
  if (transfer.debit !== MINT && available(debit) < transfer.amount) {
    throw new NightshiftError(
      'NS_E_FUNDS',
      `${transfer.debit} has ${available(debit)} units available, ${transfer.amount} are needed`
    )
  }
}

function encodePosition({ seq, hash }: EntryPosition): string {
  return `{"seq":${seq},"hash":"${hash}"}`
}

function encodeHold({ debit, credit, amount }: Hold): string {
  return JSON.stringify([debit, credit, amount.toString()])
}
