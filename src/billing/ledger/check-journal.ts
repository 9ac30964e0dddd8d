import { NightshiftError } from '../../model/errors.ts'
import type { Signer } from '../../model/services.ts'
import { type Checkpoint, openCheckpoint } from './checkpoint.ts'
import type { Entry } from './journal-entry.ts'
import { openBalancesLine } from './journal-lines.ts'
import type { LedgerState } from './ledger.ts'
import { Replay, type Replayed } from './stored-ledger.ts'

/** A checkpoint and the ledger at that time. */
export interface KnownLedger {
  readonly checkpoint: Checkpoint
  readonly ledger: LedgerState
}

export interface CheckedJournal extends Replayed {
  /** number of the first checked entry */
  readonly from: number
  readonly checkpoints: number
  /** of the checkpoints: one at most */
  readonly signers: ReadonlySet<string>
  /** entries after the last checkpoint: anybody can have added them */
  readonly unsigned: number
}

type Line = Partial<Entry> & { readonly checkpoint?: unknown; readonly accounts?: unknown }

/**
 * Checks a journal by applying it again, line by line: from its first entry, from
 * the checkpoint in its first line, or from a known one. Each checkpoint in it must
 * be signed and have the balances that result from the entries before it.
 * @throws NS_E_LEDGER naming the line or entry that does not fit
 */
export async function checkJournal(
  lines: AsyncIterable<string> | Iterable<string>,
  signer: Pick<Signer, 'verify'>,
  known?: KnownLedger
): Promise<CheckedJournal> {
  const signers = new Set<string>(known === undefined ? [] : [known.checkpoint.peer])
  let replay: Replay | undefined
  let from = 1
  let checkpoints = 0
  let unsigned = 0
  let number = 0
  for await (const text of lines) {
    const line = parsed(text, ++number)
    if (replay === undefined) {
      replay = startOf(line, signer, known, signers)
      from = replay.head.seq + 1
      // no entry of the file leads there, and a coordinator can sign two checkpoints of one number
      if (replay.head.seq === known?.checkpoint.seq) replay.pass(known.checkpoint)
      if (line.checkpoint !== undefined) continue
    }
    if (line.checkpoint === undefined) {
      replay.enter(line as Entry)
      if (replay.head.seq === known?.checkpoint.seq) replay.pass(known.checkpoint)
      unsigned = replay.head.seq <= (known?.checkpoint.seq ?? 0) ? 0 : unsigned + 1
    } else {
      const checkpoint =
        line.accounts === undefined
          ? openCheckpoint(line.checkpoint, signer)
          : openBalancesLine(line, signer).checkpoint
      replay.pass(checkpoint)
      signers.add(checkpoint.peer)
      checkpoints++
      unsigned = 0
    }
  }
  replay ??= new Replay(known?.ledger)
  if (known !== undefined && replay.head.seq < known.checkpoint.seq)
    throw new NightshiftError(
      'NS_E_LEDGER',
      `entry ${replay.head.seq} is its last, the checkpoint is of entry ${known.checkpoint.seq}`
    )
  if (known !== undefined && from > known.checkpoint.seq + 1)
    throw new NightshiftError(
      'NS_E_LEDGER',
      `it begins after entry ${from - 1}, the checkpoint is of entry ${known.checkpoint.seq}: nothing joins the two`
    )
  // else anybody could add entries to a true journal, and sign for them too
  if (signers.size > 1)
    throw new NightshiftError(
      'NS_E_LEDGER',
      `both ${[...signers].slice(0, 2).join(' and ')} have signed checkpoints of it`
    )
  return { ...replay.result(), from, checkpoints, signers, unsigned }
}

function startOf(
  line: Line,
  signer: Pick<Signer, 'verify'>,
  known: KnownLedger | undefined,
  signers: Set<string>
): Replay {
  if (line.checkpoint !== undefined) {
    const { checkpoint, ledger } = openBalancesLine(line, signer)
    signers.add(checkpoint.peer)
    return new Replay(ledger)
  }
  if (line.seq === 1) return new Replay()
  if (line.seq === (known?.checkpoint.seq ?? NaN) + 1) return new Replay(known?.ledger)
  const missing =
    known === undefined
      ? 'give the checkpoint that it follows with --checkpoint'
      : `the checkpoint is of entry ${known.checkpoint.seq}`
  throw new NightshiftError(
    'NS_E_LEDGER',
    `entry ${String(line.seq)} is its first, and the balances before it are unknown: ${missing}`
  )
}

function parsed(text: string, number: number): Line {
  try {
    const line = JSON.parse(text) as Line | null
    if (line !== null && isAsWritten(line, text)) return line
  } catch {
    // reported below
  }
  throw new NightshiftError('NS_E_LEDGER', `line ${number} is not an entry of a journal`)
}

/** No hash covers a field that is named twice, or an entry beside a checkpoint, and yet readers see them. */
function isAsWritten(line: Line, text: string): boolean {
  if (JSON.stringify(line) !== text.trim()) return false
  if (line.checkpoint === undefined) return typeof line.seq === 'number'
  return ['checkpoint', 'checkpoint,accounts,holds'].includes(Object.keys(line).join())
}
