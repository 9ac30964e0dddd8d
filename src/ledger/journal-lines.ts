import { NightshiftError } from '../model/errors.ts'
import type { JournalArchive, Signer } from '../model/services.ts'
import type { Account, Hold, LedgerBalances } from './accounts.ts'
import { type Checkpoint, matchesBalances, openCheckpoint } from './checkpoint.ts'
import type { Entry, EntryPosition } from './journal-entry.ts'
import { EMPTY_LEDGER, LEDGER_KEYS, type LedgerState } from './ledger.ts'
import { entryTexts, type LedgerSource, newestStored, under } from './stored-ledger.ts'

type Archive = Pick<JournalArchive, 'pieces'>

const ENTRY = /^\{"seq":(\d{1,16}),/

/** The number of the entry that a line holds; undefined for a checkpoint. */
export function seqOfLine(line: string): number | undefined {
  const [, seq] = ENTRY.exec(line) ?? []
  return seq === undefined ? undefined : Number(seq)
}

/**
 * The lines of the journal from entry `from` on, out of the archive and then out
 * of the database. Entries may move to the archive meanwhile.
 * @throws NS_E_DATA_CORRUPT when an entry is in neither
 */
export async function* journalLines(store: LedgerSource, archive: Archive, from = 1): AsyncGenerator<string> {
  let next = from
  for (let before = -1; ;) {
    const { seq: pruned } = JSON.parse((await store.get(LEDGER_KEYS.pruned)) ?? '{"seq":0}') as EntryPosition
    if (pruned === before)
      throw new NightshiftError(
        'NS_E_DATA_CORRUPT',
        `entry ${next} of the journal is in neither the database nor the archive`,
        { remedy: 'see "nightshift ledger verify"' }
      )
    before = pruned
    for await (const { line, seq } of archivedLines(archive, next, pruned)) {
      yield line
      next = seq + 1
    }
    const rest = databaseLines(store, next)
    const first = await rest.next()
    if (first.done === true) return
    if (seqOfLine(first.value) === next) {
      yield first.value
      yield* rest
      return
    }
    // the entry has moved to the archive, or is missing
    await rest.return(undefined)
  }
}

/** Lines of entries `from` to `to`, with the checkpoints among them. */
async function* archivedLines(
  archive: Archive,
  from: number,
  to: number
): AsyncGenerator<{ readonly line: string; readonly seq: number }> {
  if (from > to) return
  let at = 0
  for await (const lines of archive.pieces(from)) {
    for (const line of lines) {
      at = seqOfLine(line) ?? at
      if (at > to) return
      if (at >= from) yield { line, seq: at }
    }
  }
}

/** The lines in the database from entry `from` on. */
export async function* databaseLines(store: LedgerSource, from: number): AsyncGenerator<string, undefined> {
  const checkpoints = new Map<number, string>()
  for await (const [, text] of under(store, LEDGER_KEYS.checkpoint)) {
    const checkpoint = JSON.parse(text) as Checkpoint
    checkpoints.set(checkpoint.seq, JSON.stringify({ checkpoint }))
  }
  for await (const text of entryTexts(store, from)) {
    yield text
    const checkpoint = checkpoints.get(seqOfLine(text) ?? 0)
    if (checkpoint !== undefined) yield checkpoint
  }
}

/** The latest entries, newest first, out of the database and the archive. */
export async function* newestEntries(store: LedgerSource, archive: Archive, limit: number): AsyncGenerator<Entry> {
  let left = limit
  let oldest = Infinity
  for await (const entry of newestStored(store, limit)) {
    yield entry
    oldest = entry.seq
    left--
  }
  if (left <= 0 || oldest <= 1) return
  for await (const lines of archive.pieces(1, { reverse: true })) {
    for (const line of [...lines].reverse()) {
      const seq = seqOfLine(line)
      if (seq === undefined || seq >= oldest) continue
      yield JSON.parse(line) as Entry
      if (--left <= 0) return
    }
  }
}

/** The first line of a journal whose beginning is missing: a checkpoint with its accounts and holds. */
export function balancesLine(checkpoint: Checkpoint, { accounts, holds }: LedgerBalances): string {
  return JSON.stringify({
    checkpoint,
    accounts: [...accounts.values()].map(({ id, debitsPending, debitsPosted, creditsPending, creditsPosted }) => [
      id,
      ...[debitsPending, debitsPosted, creditsPending, creditsPosted].map(String)
    ]),
    holds: [...holds.values()].map(({ id, debit, credit, amount }) => [id, debit, credit, String(amount)])
  })
}

/**
 * Parses a `balancesLine`.
 * @throws NS_E_LEDGER if the signature or the balances do not match
 */
export function openBalancesLine(
  value: unknown,
  signer: Pick<Signer, 'verify'>
): { readonly checkpoint: Checkpoint; readonly ledger: LedgerState } {
  const line = value as { checkpoint?: unknown; accounts?: unknown; holds?: unknown }
  const checkpoint = openCheckpoint(line.checkpoint, signer)
  const accounts = rows(line.accounts, 1, 4).map(([id = '', ...sums]): Account => {
    const [debitsPending = 0n, debitsPosted = 0n, creditsPending = 0n, creditsPosted = 0n] = sums.map(BigInt)
    return { id, debitsPending, debitsPosted, creditsPending, creditsPosted }
  })
  const holds = rows(line.holds, 3, 1).map(([id = '', debit = '', credit = '', amount = '']): Hold => ({
    id,
    debit,
    credit,
    amount: BigInt(amount)
  }))
  // the hash omits empty accounts, so an empty duplicate could shadow a signed one
  if ([accounts, holds].some(list => new Set(list.map(({ id }) => id)).size < list.length))
    throw malformed('an account or a hold is listed twice beside a checkpoint')
  if (!matchesBalances(checkpoint, accounts, holds))
    throw malformed(`the balances beside it are not those of the checkpoint at entry ${checkpoint.seq}`)
  return {
    checkpoint,
    ledger: {
      ...EMPTY_LEDGER,
      accounts: new Map(accounts.map(account => [account.id, account])),
      holds: new Map(holds.map(hold => [hold.id, hold])),
      head: { seq: checkpoint.seq, hash: checkpoint.hash },
      lastAt: checkpoint.at
    }
  }
}

/** Validates rows of `names` strings followed by `amounts` integers. */
function rows(value: unknown, names: number, amounts: number): readonly (readonly string[])[] {
  if (!Array.isArray(value))
    throw malformed('a checkpoint that a journal begins with needs its accounts and holds beside it')
  return value.map(row => {
    const texts = Array.isArray(row) ? (row as unknown[]) : []
    const isRow =
      texts.length === names + amounts &&
      texts.every((text, i) => typeof text === 'string' && (i < names || /^\d{1,40}$/.test(text)))
    if (!isRow) throw malformed('one of the accounts or holds beside a checkpoint is malformed')
    return texts as string[]
  })
}

function malformed(why: string): NightshiftError {
  return new NightshiftError('NS_E_LEDGER', why)
}
