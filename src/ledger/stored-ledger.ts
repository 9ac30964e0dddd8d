import { errorMessage, NightshiftError } from '../model/errors.ts'
import { type Signer, sortable, type Store } from '../model/services.ts'
import {
  type Account,
  addAmount,
  checkBalances,
  decodeAccount,
  emptyAccount,
  encodeAccount,
  type Hold,
  isUnused,
  type LedgerBalances,
  type LedgerTotals
} from './accounts.ts'
import { type Checkpoint, matchesBalances, openCheckpoint } from './checkpoint.ts'
import {
  type Entry,
  entryIsIntact,
  type EntryTransfer,
  type EntryPosition,
  entryPositionAfter,
  type Transfer
} from './journal-entry.ts'
import { EMPTY_LEDGER, Ledger, LEDGER_KEYS, type LedgerState } from './ledger.ts'

export type LedgerSource = Pick<Store, 'get' | 'range'>

/**
 * Loads and verifies the ledger: the hash chain must reach the head, and replay from the last checkpoint must
 * reproduce the stored accounts, holds and keys.
 * @throws NS_E_DATA_CORRUPT on a mismatch
 */
export async function loadLedger(store: LedgerSource, signer: Pick<Signer, 'self' | 'verify'>): Promise<Ledger> {
  try {
    const state = await readState(store)
    for (const checkpoint of state.checkpoints) checkOwn(checkpoint, signer)
    const base = state.checkpoints.at(-1)
    const chain = readChain(store, state, base)
    const replayed = base === undefined ? await replay(chain, undefined, true) : await replayAfter(base, state, chain)
    compare('account', used(state.accounts), used(replayed.accounts), encodeAccount)
    compare('hold', state.holds, replayed.holds, hold => `${hold.debit} ${hold.credit} ${hold.amount}`)
    compare('key', state.keys, replayed.keys, String)
    return new Ledger({ ...state, lastAt: replayed.lastAt })
  } catch (error) {
    throw damaged(errorMessage(error), error)
  }
}

async function replayAfter(base: Checkpoint, state: LedgerState, chain: AsyncIterable<Entry>): Promise<Replayed> {
  const since: Entry[] = []
  for await (const entry of chain) since.push(entry)
  return await replay(since, ledgerAt(base, state, since), true)
}

async function readState(store: LedgerSource): Promise<LedgerState> {
  const accounts = new Map<string, Account>()
  for await (const [id, value] of under(store, LEDGER_KEYS.account)) accounts.set(id, decodeAccount(id, value))
  const holds = new Map<string, Hold>()
  for await (const [id, value] of under(store, LEDGER_KEYS.hold)) {
    const [debit, credit, amount] = JSON.parse(value) as [string, string, string]
    holds.set(id, { id, debit, credit, amount: BigInt(amount) })
  }
  const keys: [string, number][] = []
  for await (const [key, seq] of under(store, LEDGER_KEYS.key)) keys.push([key, Number(seq)])
  const checkpoints: Checkpoint[] = []
  for await (const [, value] of under(store, LEDGER_KEYS.checkpoint)) checkpoints.push(JSON.parse(value) as Checkpoint)
  return {
    accounts,
    holds,
    checkpoints,
    keys: new Map(keys.sort(([, a], [, b]) => a - b)),
    head: await readPosition(store, LEDGER_KEYS.head),
    pruned: await readPosition(store, LEDGER_KEYS.pruned),
    lastAt: 0
  }
}

function checkOwn(checkpoint: Checkpoint, signer: Pick<Signer, 'self' | 'verify'>): void {
  const { seq, peer } = openCheckpoint(checkpoint, signer)
  if (peer !== signer.self)
    throw new Error(
      `the checkpoint at entry ${seq} was signed by ${peer}, this node is ${signer.self}: was identity.key replaced?`
    )
}

async function readPosition(store: LedgerSource, key: string): Promise<EntryPosition> {
  const text = await store.get(key)
  return text === undefined ? EMPTY_LEDGER.head : (JSON.parse(text) as EntryPosition)
}

/** Checks that the stored entries are one chain with every checkpoint on it. Yields the entries after `base`. */
async function* readChain(
  store: LedgerSource,
  { pruned, head, checkpoints }: LedgerState,
  base: Checkpoint | undefined
): AsyncGenerator<Entry> {
  if (pruned.seq > (base?.seq ?? 0))
    throw new Error(`entries up to ${pruned.seq} were pruned, and there is no checkpoint after them`)
  const vouched = new Map(checkpoints.map(({ seq, hash }) => [seq, hash]))
  const pass = ({ seq, hash }: EntryPosition): void => {
    if ((vouched.get(seq) ?? hash) !== hash) throw new Error(`the checkpoint at entry ${seq} is of another journal`)
    vouched.delete(seq)
  }
  let at = pruned
  pass(at)
  for await (const [, text] of under(store, LEDGER_KEYS.entry)) {
    const next = entryPositionAfter(at, text)
    if (next === undefined) throw new Error(`entry ${at.seq + 1} of the journal is missing or is not what was written`)
    at = next
    pass(at)
    if (at.seq > (base?.seq ?? 0)) yield JSON.parse(text) as Entry
  }
  for (const seq of vouched.keys())
    if (seq > at.seq) throw new Error(`there is a checkpoint at entry ${seq}, the journal ends with entry ${at.seq}`)
  if (at.hash !== head.hash || at.seq !== head.seq)
    throw new Error(`the journal's head is entry ${head.seq}, its last entry is ${at.seq}`)
}

/** Entries in the database from number `from` on, oldest first, as they are stored. */
export async function* entryTexts(store: LedgerSource, from = 0): AsyncGenerator<string> {
  for await (const [, text] of store.range({ gte: LEDGER_KEYS.entry + sortable(from), lt: after(LEDGER_KEYS.entry) }))
    yield text
}

/** Entries in the database, newest first. */
export async function* newestStored(store: LedgerSource, limit: number): AsyncGenerator<Entry> {
  for await (const [, value] of store.range({
    gte: LEDGER_KEYS.entry,
    lt: after(LEDGER_KEYS.entry),
    reverse: true,
    limit
  })) {
    yield JSON.parse(value) as Entry
  }
}

function used(accounts: ReadonlyMap<string, Account>): ReadonlyMap<string, Account> {
  return new Map([...accounts].filter(([, account]) => !isUnused(account)))
}

function compare<T>(
  what: string,
  stored: ReadonlyMap<string, T>,
  replayed: ReadonlyMap<string, T>,
  text: (value: T) => string
): void {
  for (const id of new Set([...stored.keys(), ...replayed.keys()])) {
    const [actual, expected] = [stored.get(id), replayed.get(id)]
    if (actual === undefined || expected === undefined || text(actual) !== text(expected)) {
      throw new Error(
        `${what} ${id} is ${actual === undefined ? 'missing' : text(actual)}, ` +
          `the journal adds up to ${expected === undefined ? 'none' : text(expected)}`
      )
    }
  }
}

function damaged(why: string, cause: unknown): NightshiftError {
  return new NightshiftError('NS_E_DATA_CORRUPT', `the ledger is damaged: ${why}`, {
    remedy: 'the node does not start with this ledger; see "nightshift ledger verify", then "nightshift ledger repair"',
    cause
  })
}

export async function* under(store: LedgerSource, prefix: string): AsyncGenerator<readonly [string, string]> {
  for await (const [key, value] of store.range({ gte: prefix, lt: after(prefix) }))
    yield [key.slice(prefix.length), value]
}

function after(prefix: string): string {
  return prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1)
}

/** Lets a ledger be loaded from values in memory. */
export function sourceOf(values: ReadonlyMap<string, string>): LedgerSource {
  return {
    get: async key => values.get(key),
    range: async function* ({ gte, lt, limit = Infinity, reverse = false }) {
      const keys = [...values.keys()].filter(key => key >= gte && key < lt).sort()
      if (reverse) keys.reverse()
      for (const key of keys.slice(0, limit)) yield [key, values.get(key) ?? ''] as const
    }
  }
}

export interface Replayed extends Pick<LedgerState, 'head' | 'accounts' | 'holds' | 'keys' | 'lastAt'> {
  readonly entries: number
  readonly totals: LedgerTotals
}

/**
 * Replays a journal from genesis or a known state. Each entry must be valid and reproduce its hash, which detects
 * edits, insertions, deletions and reordering.
 */
export class Replay {
  readonly #ledger: Ledger
  #entries = 0

  constructor(start: LedgerState = EMPTY_LEDGER) {
    this.#ledger = new Ledger(start)
  }

  get head(): EntryPosition {
    return this.#ledger.head
  }

  /** after the last entry; changes with the next one */
  get balances(): LedgerBalances {
    return this.#ledger.view
  }

  /**
   * @param isIntact true when the hash was already compared with the entry's text
   * @throws NS_E_LEDGER when the entry does not fit
   */
  enter(entry: Entry, isIntact = false): void {
    // an entry from a file can have any form
    if ((entry as Entry | null)?.seq !== this.#ledger.head.seq + 1)
      throw broken(entry, `it follows ${this.#ledger.head.seq}`)
    if (!this.#apply(entry, isIntact))
      throw broken(entry, 'its hash is not that of its content and of the entry before it')
    this.#entries++
  }

  /**
   * Compares a checkpoint with the ledger at this entry. Does not check its signature.
   * @throws NS_E_LEDGER when they differ
   */
  pass(checkpoint: Checkpoint): void {
    const { seq, hash } = checkpoint
    if (seq !== this.head.seq || hash !== this.head.hash)
      throw new NightshiftError(
        'NS_E_LEDGER',
        `the checkpoint at entry ${seq} is of another journal: entry ${this.head.seq} is where it stands`
      )
    if (!matchesBalances(checkpoint, this.#ledger.accounts(), this.#ledger.holds()))
      throw new NightshiftError(
        'NS_E_LEDGER',
        `the checkpoint at entry ${seq} has other balances than the journal adds up to`
      )
  }

  /** @throws NS_E_LEDGER when the ledger does not balance */
  result(): Replayed {
    const { accounts, holds, keys, head, lastAt } = this.#ledger.snapshot()
    const totals = checkBalances(accounts.values(), holds.values())
    return { entries: this.#entries, head, lastAt, accounts, holds, keys, totals }
  }

  /** @returns whether the entry has the hash that it should have */
  #apply(entry: Entry, isIntact: boolean): boolean {
    try {
      const again = this.#ledger.apply({
        key: entry.key,
        at: entry.at,
        incarnation: entry.incarnation,
        transfers: entry.transfers.map(transferOf)
      }).entry
      return again?.hash === entry.hash && (isIntact || entryIsIntact(entry))
    } catch (error) {
      throw broken(entry, (error as Error).message)
    }
  }
}

/**
 * Applies entries to a known ledger.
 * @throws NS_E_LEDGER naming the first entry that does not fit
 */
export async function replay(
  entries: AsyncIterable<Entry> | Iterable<Entry>,
  start?: LedgerState,
  isIntact = false
): Promise<Replayed> {
  const again = new Replay(start)
  for await (const entry of entries) again.enter(entry, isIntact)
  return again.result()
}

function transferOf(line: EntryTransfer): Transfer {
  const { kind, holdId = '', debit, credit, ref } = line
  if (kind === 'post' || kind === 'void') return { kind, holdId, ref }
  const amount = BigInt(line.amount)
  if (kind === 'reduce') return { kind, holdId, amount, ref }
  return kind === 'hold' ? { kind, holdId, debit, credit, amount, ref } : { kind, debit, credit, amount, ref }
}

function broken(entry: Entry | null, why: string): NightshiftError {
  return new NightshiftError('NS_E_LEDGER', `entry ${String(entry?.seq)} of the journal does not fit: ${why}`)
}

/** The ledger at a checkpoint, found by undoing the later entries. */
export function ledgerAt(base: Checkpoint, now: LedgerState, since: readonly Entry[]): LedgerState {
  const balances = rewind(now, since)
  if (!matchesBalances(base, balances.accounts.values(), balances.holds.values())) {
    throw new NightshiftError(
      'NS_E_LEDGER',
      `the balances are not what the checkpoint at entry ${base.seq} and the ${since.length} entries after it come to`
    )
  }
  const keys = new Map([...now.keys].filter(([, seq]) => seq <= base.seq))
  return { ...now, ...balances, keys, head: { seq: base.seq, hash: base.hash }, lastAt: base.at }
}

/**
 * Undoes entries, which are oldest first.
 * @throws NS_E_LEDGER when the balances cannot be their result
 */
function rewind(balances: LedgerBalances, entries: readonly Entry[]): LedgerBalances {
  const accounts = new Map(balances.accounts)
  const holds = new Map(balances.holds)
  const take = (id: string, field: Exclude<keyof Account, 'id'>, amount: bigint): void => {
    accounts.set(id, addAmount(accounts.get(id) ?? emptyAccount(id), field, -amount))
  }
  for (const entry of [...entries].reverse()) {
    for (const line of [...entry.transfers].reverse()) undo(entry, line, holds, take)
  }
  for (const [id, account] of accounts) if (isUnused(account)) accounts.delete(id)
  return { accounts, holds }
}

function undo(
  entry: Entry,
  line: EntryTransfer,
  holds: Map<string, Hold>,
  take: (id: string, field: Exclude<keyof Account, 'id'>, amount: bigint) => void
): void {
  const { kind, holdId = '', debit, credit } = line
  const amount = BigInt(line.amount)
  if (kind === 'direct' || kind === 'post') {
    take(debit, 'debitsPosted', amount)
    take(credit, 'creditsPosted', amount)
  }
  if (kind === 'direct') return
  const open = holds.get(holdId)
  if (kind === 'reduce' && open !== undefined) {
    holds.set(holdId, { ...open, amount: open.amount + amount })
    take(debit, 'debitsPending', -amount)
    take(credit, 'creditsPending', -amount)
    return
  }
  const taken = kind === 'hold' || kind === 'reduce'
  if (
    taken !== (open !== undefined) ||
    (open !== undefined && (open.debit !== debit || open.credit !== credit || open.amount !== amount))
  ) {
    throw new NightshiftError(
      'NS_E_LEDGER',
      `entry ${entry.seq} cannot have been entered: hold ${holdId} is ${open === undefined ? 'not ' : ''}open after it`
    )
  }
  if (taken) holds.delete(holdId)
  else holds.set(holdId, { id: holdId, debit, credit, amount })
  take(debit, 'debitsPending', taken ? amount : -amount)
  take(credit, 'creditsPending', taken ? amount : -amount)
}
