import { hash as digest } from 'node:crypto'
import type { Hold } from './accounts.ts'

/** The subject of a transfer. */
interface TransferRef {
  readonly job?: string
  readonly chunk?: number
  readonly epoch?: number
  readonly note?: string
}

/**
 * `direct` moves money at once, `hold` reserves it, `reduce` releases a part of a
 * hold, `post` completes it, and `void` cancels it.
 */
export type Transfer = { readonly ref: TransferRef } & (
  | ({ readonly kind: 'direct' } & Omit<Hold, 'id'>)
  | ({ readonly kind: 'hold'; readonly holdId: string } & Omit<Hold, 'id'>)
  | { readonly kind: 'reduce'; readonly holdId: string; readonly amount: bigint }
  | { readonly kind: 'post' | 'void'; readonly holdId: string }
)

/** An atomic group of transfers. */
export interface Booking {
  readonly key: string
  readonly at: number
  readonly incarnation: number
  readonly transfers: readonly Transfer[]
}

/** A transfer in the journal. Posts and voids repeat the accounts and the amount of their hold. */
export interface EntryTransfer {
  readonly kind: Transfer['kind']
  readonly holdId?: string
  readonly debit: string
  readonly credit: string
  readonly amount: string
  readonly ref: TransferRef
}

/** One line of the journal. Its hash covers that of the line before. */
export interface Entry extends EntryPosition, Omit<Booking, 'transfers'> {
  readonly prevHash: string
  readonly transfers: readonly EntryTransfer[]
}

const HASH = ',"hash":"'
const HASH_CHARS = 64
const END = '"}'

/** Makes the next entry, and its text: the JSON that the hash covers, with the hash added at the end. */
export function chain(
  head: EntryPosition,
  command: Booking,
  transfers: readonly EntryTransfer[]
): { readonly entry: Entry; readonly text: string } {
  const { at, incarnation, key } = command
  const seq = head.seq + 1
  // the same as JSON.stringify, in a fifth of the time
  let lines = ''
  for (const transfer of transfers) lines += lines === '' ? lineText(transfer) : `,${lineText(transfer)}`
  const covered =
    `{"seq":${seq},"prevHash":"${head.hash}","at":${at},"incarnation":` +
    `${incarnation},"key":${quoted(key)},"transfers":[${lines}]`
  const hash = digest('sha256', covered + '}')
  return {
    entry: { seq, prevHash: head.hash, at, incarnation, key, transfers, hash },
    text: covered + HASH + hash + END
  }
}

function lineText({ kind, holdId, debit, credit, amount, ref }: EntryTransfer): string {
  const hold = holdId === undefined ? '' : `"holdId":${quoted(holdId)},`
  return (
    `{"kind":"${kind}",${hold}"debit":${quoted(debit)},"credit":` +
    `${quoted(credit)},"amount":"${amount}","ref":${refText(ref)}}`
  )
}

function refText(ref: TransferRef): string {
  const { job, chunk, epoch, note } = ref
  // fast path for the common shape; others keep their field order
  if (
    job !== undefined &&
    chunk !== undefined &&
    epoch !== undefined &&
    note === undefined &&
    Object.keys(ref).length === 3
  ) {
    return `{"job":${quoted(job)},"chunk":${chunk},"epoch":${epoch}}`
  }
  return JSON.stringify(ref)
}

/** Characters that JSON may have to escape. */
const TO_ESCAPE = /[^ !#-[\]-~]/

function quoted(text: string): string {
  return TO_ESCAPE.test(text) ? JSON.stringify(text) : `"${text}"`
}

/** True if the entry's hash matches its content. */
export function entryIsIntact(entry: Entry): boolean {
  const { hash, ...body } = entry
  return digest('sha256', JSON.stringify(body)) === hash
}

/** Position of a stored entry, without parsing it. Undefined if it is corrupt or does not follow `head`. */
export function entryPositionAfter(head: EntryPosition, text: string): EntryPosition | undefined {
  const covered = text.length - HASH.length - HASH_CHARS - END.length
  if (!text.startsWith(`{"seq":${head.seq + 1},"prevHash":"${head.hash}",`) || !text.startsWith(HASH, covered))
    return undefined
  const hash = text.slice(covered + HASH.length, -END.length)
  return digest('sha256', text.slice(0, covered) + '}') === hash ? { seq: head.seq + 1, hash } : undefined
}

export function entryPositionOf(text: string): EntryPosition {
  const { seq, hash } = JSON.parse(text) as Entry
  return { seq, hash }
}

export const GENESIS_HASH = '0'.repeat(64)

export interface EntryPosition {
  readonly seq: number
  readonly hash: string
}
