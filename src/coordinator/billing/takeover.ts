import { MINT, peerAccount } from '../../ledger/accounts.ts'
import { checkpointIsDue } from '../../ledger/checkpoint.ts'
import { type Incarnation, incarnationIsValid, signIncarnation } from '../../ledger/incarnation.ts'
import { carriedOver } from '../../ledger/payment-channel.ts'
import {
  incarnationFromWire,
  incarnationToWire,
  receiptFromWire,
  type SignedReceipt
} from '../../ledger/payment-receipt.ts'
import { formatByc } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { reason, type Reason } from '../../model/reasons.ts'
import { jobFinal } from '../../model/states.ts'
import { reasonFromWire } from '../../protocol/codec.ts'
import type { Refusal, Resume, ResumeReply, Incarnation as WireIncarnation } from '../../protocol/control.ts'
import { recordExclusionReason } from '../scheduling/explanations.ts'
import type { CoordinatorState } from '../state.ts'
import { HAS_ADOPTED, INCARNATION, UNKNOWN_RECEIPTS } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { channelOf, ledgerIsBehind, postedTo, resendReceipts, resetChannel } from './receipts.ts'
import { invalidatePoolFacts } from '../scheduling/pool-scans.ts'

/** Rate limit for a worker's handshakes: verifying them and resending receipts is expensive. */
const MIN_HANDSHAKE_INTERVAL_MS = 1000

/**
 * Compares the latest receipt and incarnation in a worker's handshake with the ledger. This coordinator signed both,
 * so they take precedence.
 */
export function compareReceipts(turn: Turn, worker: string, resume: Resume): void {
  const { state } = turn
  if (!admitHandshake(turn, worker)) return
  const receipt = ownReceipt(turn, worker, resume)
  const isNews =
    receipt !== undefined && contradictsLedger(state, worker, receipt) && noteUnknown(turn, worker, receipt)
  if (resume.seen !== undefined) onLaterIncarnation(turn, worker, resume.seen)
  if (isNews && areOfLostLedger(state)) adoptAll(turn, [])
  else if (ledgerIsBehind(state) && state.config.adoptReceipts === true) adoptReceipts(turn)
  else if (isNews) stopWork(turn, worker)
  if (!ledgerIsBehind(state)) resendReceipts(turn, worker, receipt?.receipt.seq ?? 0)
}

/**
 * True if all unknown receipts come from a ledger the operator already abandoned. Otherwise a malicious worker could
 * halt work repeatedly by withholding receipts or alternating two with one sequence number.
 */
function areOfLostLedger({ ahead, adoptsUpTo, adoptedFrom, shown, incarnation }: CoordinatorState): boolean {
  if (shown !== undefined && shown.incarnation >= incarnation) return false
  return [...ahead].every(([worker, { receipt }]) => receipt.ledger.seq <= adoptsUpTo || adoptedFrom.has(worker))
}

function admitHandshake({ state, now }: Turn, worker: string): boolean {
  const view = state.workers.get(worker)
  if (Math.abs(now - (view?.handshakeAt ?? -Infinity)) < MIN_HANDSHAKE_INTERVAL_MS) return false
  if (view !== undefined) view.handshakeAt = now
  return true
}

/** This coordinator's incarnation and last receipt, for the worker to compare with its own. */
export function resumeStateFor(
  state: CoordinatorState,
  worker: string
): Pick<ResumeReply, 'claim' | 'receiptSeq' | 'receiptHash'> {
  const { seq, hash } = channelOf(state, worker)
  return {
    claim: incarnationToWire(ownIncarnation(state)),
    receiptSeq: seq,
    receiptHash: seq === 0 ? new Uint8Array() : Uint8Array.fromHex(hash)
  }
}

function ownIncarnation(state: CoordinatorState): Incarnation {
  const { incarnation, bootId, signer, claim } = state
  return claim?.incarnation === incarnation ? claim : (state.claim = signIncarnation(incarnation, bootId, signer))
}

/** The worker rejected this coordinator. */
export function onRejected(turn: Turn, worker: string, refusal: Refusal): void {
  const view = turn.state.workers.get(worker)
  if (view === undefined) return
  view.rejection = reasonFromWire(refusal.reason)
  delete view.offer
  invalidatePoolFacts(turn.state)
  for (const job of turn.state.unfinishedJobs) {
    // other jobs may not suit this worker at all; their next round explains
    if (job.live.awards.has(worker)) recordExclusionReason(turn.state, job, worker, [view.rejection])
    job.live.awards.delete(worker)
  }
  turn.warn(`a worker rejected this coordinator: ${view.rejection.text}`, { worker, code: view.rejection.code })
  if (refusal.seen !== undefined && admitHandshake(turn, worker)) onLaterIncarnation(turn, worker, refusal.seen)
}

export function behindReason(state: CoordinatorState): Reason | undefined {
  const [first] = state.ahead
  if (first === undefined) return undefined
  const [worker, { receipt }] = first
  const { seq, cumulative } = channelOf(state, worker)
  const more = state.ahead.size === 1 ? '' : `, and so for ${state.ahead.size - 1} more workers`
  return reason(
    'COORDINATOR_BEHIND',
    `this coordinator has signed receipt ${receipt.seq} to ${worker} for ${formatByc(receipt.cumulative)} BYC, ` +
      `its ledger knows receipt ${seq} for ${formatByc(cumulative)} BYC${more}: ${BEHIND_REMEDY}`
  )
}

const BEHIND_REMEDY =
  'the data directory is an old copy, or the disk was lost. If another process runs with the newer ledger, ' +
  'stop this one; if this ledger is the only one left: nightshift ledger adopt-receipts'

/**
 * Adopts the workers' receipts on the operator's request: books missing amounts, continues each channel from its
 * receipt, and supersedes all other incarnations.
 * @throws NS_E_USAGE if there is nothing to adopt
 */
export function adoptReceipts(turn: Turn): void {
  const { state } = turn
  if (!ledgerIsBehind(state))
    throw new NightshiftError(
      'NS_E_USAGE',
      'there is nothing to adopt: the ledger knows every receipt that workers have shown'
    )
  const isFirstOfStart = state.adoptsUpTo !== Infinity
  if (isFirstOfStart) markAuditSecretsExposed(turn)
  state.adoptsUpTo = Infinity
  turn.write(HAS_ADOPTED.put(true))
  const connected = [...state.workers.values()].filter(worker => worker.connected).map(worker => worker.peer)
  adoptAll(turn, connected)
}

/** Open jobs also ran under the lost ledger, so their audit secrets may have been disclosed. */
function markAuditSecretsExposed(turn: Turn): void {
  for (const job of turn.state.jobs.values()) {
    if (jobFinal(job.record)) continue
    job.record.areLotsKnown = true
    turn.saveJob(job)
  }
}

/** @param others workers to notify of this incarnation, besides those that presented receipts */
function adoptAll(turn: Turn, others: readonly string[]): void {
  const { state } = turn
  for (const [worker, receipt] of state.ahead) {
    adoptOne(turn, worker, receipt)
    state.adoptedFrom.add(worker)
    turn.write(UNKNOWN_RECEIPTS.delete(worker))
  }
  const workers = [...state.ahead.keys()]
  state.ahead.clear()
  takeOver(turn)
  for (const worker of new Set([...others, ...workers]))
    turn.send(worker, { resumeReply: { ...resumeStateFor(state, worker), drop: [] } })
}

function adoptOne(turn: Turn, worker: string, adopted: SignedReceipt): void {
  const { state } = turn
  const missing = adopted.receipt.cumulative - postedTo(state, worker)
  if (missing > 0n) {
    turn.book({
      key: `adopt:${adopted.hash}`,
      transfers: [
        {
          kind: 'direct',
          debit: MINT,
          credit: peerAccount(worker),
          amount: missing,
          ref: { note: `adopted receipt ${adopted.receipt.seq} ${adopted.hash}` }
        }
      ]
    })
  }
  resetChannel(
    turn,
    worker,
    adopted,
    missing < 0n ? [carriedOver(state.self, worker, adopted.receipt.seq, -missing)] : []
  )
  turn.warn(`a receipt was adopted: ${formatByc(missing > 0n ? missing : 0n)} BYC booked`, {
    worker,
    seq: adopted.receipt.seq,
    receipt: adopted.hash
  })
}

/** Advances the incarnation past the highest that a worker has presented. */
function takeOver(turn: Turn): void {
  const { state } = turn
  if (state.shown === undefined || state.shown.incarnation < state.incarnation) return
  state.incarnation = state.shown.incarnation + 1
  turn.write(INCARNATION.put(state.incarnation))
}

/** The worker's receipt, if this coordinator signed it to this worker. */
export function hasOwnReceipt({ state }: Turn, worker: string, resume: Resume): boolean {
  return validReceiptOf(state, worker, resume) !== undefined
}

function ownReceipt(turn: Turn, worker: string, resume: Resume): SignedReceipt | undefined {
  const signed = validReceiptOf(turn.state, worker, resume)
  if (signed === undefined && resume.receipt !== undefined)
    turn.warn('a worker presented a receipt that this coordinator has not signed to it', { worker })
  return signed
}

function validReceiptOf(state: CoordinatorState, worker: string, { receipt }: Resume): SignedReceipt | undefined {
  if (receipt === undefined) return undefined
  try {
    const signed = receiptFromWire(receipt, state.signer)
    return signed.receipt.payer === state.self && signed.receipt.payee === worker ? signed : undefined
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    return undefined
  }
}

function contradictsLedger(state: CoordinatorState, worker: string, { receipt, hash }: SignedReceipt): boolean {
  const channel = channelOf(state, worker)
  if (receipt.seq > channel.seq) return true
  const ours = [channel.acked?.receipt, ...channel.unacked].find(candidate => candidate?.receipt.seq === receipt.seq)
  if (receipt.seq === channel.seq) return hash !== channel.hash
  return ours !== undefined && ours.hash !== hash
}

/** @returns false if this receipt or a later one is already recorded */
function noteUnknown(turn: Turn, worker: string, receipt: SignedReceipt): boolean {
  const { state } = turn
  const known = state.ahead.get(worker)
  if (known !== undefined && known.receipt.seq >= receipt.receipt.seq) return false
  state.ahead.set(worker, receipt)
  turn.write(UNKNOWN_RECEIPTS.put(worker, { body: receipt.body, signature: receipt.signature }))
  return true
}

function stopWork(turn: Turn, worker: string): void {
  const { state } = turn
  for (const job of state.jobs.values()) job.live.awards.clear()
  turn.warn(behindReason(state)?.text ?? '', { worker, code: 'COORDINATOR_BEHIND' })
}

/** Stops this process if a later incarnation exists, unless its ledger is behind and awaits repair. */
function onLaterIncarnation(turn: Turn, worker: string, wire: WireIncarnation): void {
  const { state } = turn
  const start = incarnationFromWire(wire)
  if (!incarnationIsValid(state.self, start, state.signer)) {
    turn.warn('a worker presented a start of this coordinator that it has not signed', { worker })
    return
  }
  if (start.incarnation < state.incarnation || start.bootId === state.bootId) return
  if (start.incarnation > (state.shown?.incarnation ?? -1)) state.shown = start
  if (start.incarnation === state.incarnation) {
    turn.warn(
      `another process says it is start ${start.incarnation} of this coordinator: ` +
        'two run on copies of one data directory. Stop the one whose ledger is older; ' +
        'if only this one runs, restored from a backup, start it again',
      { worker, code: 'TWO_COORDINATORS' }
    )
  } else if (state.config.adoptReceipts === true) takeOver(turn)
  else if (!ledgerIsBehind(state)) turn.effect({ kind: 'superseded', incarnation: start.incarnation, worker })
}

/** Takes a checkpoint after enough entries or idle time, unless the ledger is behind. */
export function checkpointWhenDue(turn: Turn): void {
  const { ledger, config } = turn.state
  if (!ledgerIsBehind(turn.state) && checkpointIsDue(ledger, turn.date, config.checkpointEvery)) turn.checkpoint()
}

/**
 * Takes a checkpoint because the operator asks for one.
 * @throws NS_E_BEHIND when workers have receipts that the ledger does not know
 */
export function requestCheckpoint(turn: Turn): void {
  const behind = behindReason(turn.state)
  if (behind !== undefined) throw new NightshiftError('NS_E_BEHIND', behind.text)
  turn.checkpoint()
}

/** The exit error when a worker has accepted a later incarnation. */
export function superseded(
  incarnation: number,
  newer: { readonly incarnation: number; readonly worker: string }
): NightshiftError {
  return new NightshiftError(
    'NS_E_SUPERSEDED',
    `this is start ${incarnation} of this coordinator, and worker ${newer.worker} has ` +
      `obeyed its start ${newer.incarnation}: a later process runs, or ran, with this identity`,
    {
      remedy:
        'keep the other process, its ledger is newer. If there is none (its disk is lost, ' +
        'or this directory is a restored backup), start this one with --adopt-receipts'
    }
  )
}
