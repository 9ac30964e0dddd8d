import { NightshiftError } from '../model/errors.ts'
import type { Signer } from '../model/services.ts'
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
  /** checkpoint signers; at most one */
  readonly signers: ReadonlySet<string>
  /** unauthenticated entries after the last checkpoint */
  readonly unsigned: number
}

type Line = Partial<Entry> & { readonly checkpoint?: unknown; readonly accounts?: unknown }

/**
 * Verifies a journal by replay, from entry 1, a leading checkpoint or a known one. Every checkpoint must be signed and
 * match the replayed balances.
 * @throws NS_E_LEDGER naming the invalid line or entry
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
      // no entry leads to this state, and a coordinator could sign two checkpoints with one sequence number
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
  // otherwise anyone could extend a genuine journal and sign the additions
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
    if (line !== null && isCanonical(line, text)) return line
  } catch {
    // reported below
  }
  throw new NightshiftError('NS_E_LEDGER', `line ${number} is not an entry of a journal`)
}

/** Rejects duplicate keys and entry fields on a checkpoint line: readers would see them, but no hash covers them. */
function isCanonical(line: Line, text: string): boolean {
  if (JSON.stringify(line) !== text.trim()) return false
  if (line.checkpoint === undefined) return typeof line.seq === 'number'
  return ['checkpoint', 'checkpoint,accounts,holds'].includes(Object.keys(line).join())
}
