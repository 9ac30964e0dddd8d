import { balance, escrowAccount } from '../ledger/accounts.ts'
import { NightshiftError } from '../model/errors.ts'
import type { JobError } from '../model/job.ts'
import { pick } from '../util/pick.ts'
import { reason, type Reason, shortened } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import { jobEnded, jobFinal, type JobState, moveJob } from '../model/states.ts'
import { openAttempts } from './attempt.ts'
import { settleJob } from './billing/settlement.ts'
import { refundJob } from './billing/funds.ts'
import { endAttempt } from './scheduling/attempts.ts'
import { chunksAt, compactChunk, type Job } from './job-state.ts'
import { UNCLEANED } from './tables.ts'
import type { Turn } from './turn.ts'
import { dropLateResults } from './verification/pipeline/apply.ts'
import { discloseDraw, withheldResults } from './verification/pipeline/audits.ts'
import { doubtUnaudited } from './verification/pipeline/failures.ts'
import { demoteWorker } from './verification/pipeline/strikes.ts'
import { newLiveState } from './live-state.ts'
import type { CoordinatorEvent } from './events.ts'
import { enforceResultQuota } from './kept-results.ts'
import { withRetry } from './remedies.ts'
import { discardReused } from './reuse/adopt.ts'
import { clearActive } from './job-counts.ts'

/** Assembly is done. The output stays here, and is also delivered if the job has a destination. */
export function onAssembled(
  turn: Turn,
  job: Job,
  { outputs, resultBytes = 0, warnings = [] }: Extract<CoordinatorEvent, { kind: 'assembled' }>
): void {
  if (job.record.state !== 'ASSEMBLING') return
  job.record.outputs = outputs
  job.record.keptBytes = resultBytes
  if (warnings.length > 0) job.record.assemblerWarnings = warnings
  setState(turn, job, 'DELIVERING')
  if (job.record.spec.dataDestination === undefined) completeJob(turn, job)
  else turn.effect({ kind: 'deliver', jobId: job.record.id })
}

export function completeJob(turn: Turn, job: Job): void {
  if (job.record.state !== 'DELIVERING') return
  endJob(turn, job, 'COMPLETED')
  enforceResultQuota(turn)
}

export function failJob(turn: Turn, job: Job, error: JobError): void {
  if (jobEnded(job.record.state)) return
  const { code, message, remedy } = error
  job.record.error = {
    code,
    message: shortened(message),
    remedy: shortened(withRetry(job.record, remedy)),
    ...pick(error, ['reasonCode', 'limitOption'])
  }
  endJob(turn, job, 'FAILED')
}

export function abortJob(
  turn: Turn,
  job: Job,
  error: JobError = {
    code: 'NS_E_ABORTED',
    message: 'aborted by its owner',
    remedy: `its results are kept; to continue it: nightshift job retry ${job.record.id}`
  }
): void {
  if (jobEnded(job.record.state)) {
    throw new NightshiftError('NS_E_JOB_STATE', `job ${job.record.id} has ended already: ${job.record.state}`)
  }
  job.record.error = error
  endJob(turn, job, 'CANCELLED')
}

/** Ends a job: pays verified results, recalls open attempts, voids their holds and refunds the remaining budget. */
function endJob(turn: Turn, job: Job, state: 'COMPLETED' | 'FAILED' | 'CANCELLED'): void {
  const why = reason('JOB_ENDED', `job ${job.record.id} ended: ${state}`)
  if (job.task === undefined) discardReused(turn, job)
  dropLateResults(turn, job, why)
  settleJob(turn, job)
  recallOpenWork(turn, job, why)
  returnEscrow(turn, job)
  job.record.endedAt = turn.date
  delete job.record.pausedAt
  delete job.record.stopping
  if (state === 'CANCELLED' || (state === 'COMPLETED' && job.record.verified < job.record.chunkCount))
    job.record.canRetry = true
  setState(turn, job, state)
  for (const waiting of [job.needsAttempt, job.live.earlyFailure?.deferred ?? []])
    for (const chunk of chunksAt(job, waiting)) job.chunks[chunk.index] = compactChunk(job, chunk)
  for (const key of turn.state.resultChecks)
    if (key.startsWith(`${job.record.id}/`)) turn.state.resultChecks.delete(key)
  for (const batch of job.live.batches.values()) discloseDraw(turn, job, batch)
  job.live = newLiveState()
  if (jobFinal(job.record)) {
    job.paidChunks.clear()
    turn.write(UNCLEANED.put(job.record.id, true))
  }
  turn.effect({ kind: 'stop', jobId: job.record.id })
  job.record.receiptDue = true
  requestJobReceipt(turn, job)
}

/** Ends all open attempts unpaid, and leaves their chunks pending. */
export function recallOpenWork(turn: Turn, job: Job, why: Reason): void {
  dropLateResults(turn, job, why)
  // or a malicious worker could escape penalties by withholding audited results until the job is abandoned
  for (const found of withheldResults(turn, job)) demoteWorker(turn, found)
  doubtUnaudited(turn, job)
  for (const chunk of chunksAt(job, job.active)) {
    for (const attempt of openAttempts(chunk)) endAttempt(turn, { job, chunk, attempt }, 'RECALLED', why)
    if (chunk.state === 'ACTIVE' || chunk.state === 'VERIFIED') chunk.state = 'PENDING'
    turn.saveChunk(job, chunk)
  }
  job.live.resultChecksDue.clear()
  clearActive(job)
}

/** Requests a finished job's receipt if it is still due. */
export function requestJobReceipt(turn: Turn, { record }: Job): void {
  if (record.receiptDue === true && jobEnded(record.state)) turn.effect({ kind: 'make-receipt', jobId: record.id })
}

export function onReceiptMade(turn: Turn, job: Job, endedAt: number, receipt: BlobRef): void {
  const { record } = job
  if (record.endedAt !== endedAt || record.receiptDue !== true) return
  record.receipt = receipt
  delete record.receiptDue
  turn.saveJob(job)
}

function returnEscrow(turn: Turn, job: Job): void {
  const escrow = escrowAccount(job.record.id)
  voidOrphanedHolds(turn, job, escrow)
  refundJob(turn, job, balance(turn.state.ledger.account(escrow)))
}

/** Safety net: with no open attempts, a remaining hold is a bug and must not keep funds reserved. */
function voidOrphanedHolds(turn: Turn, job: Job, escrow: string): void {
  if (turn.state.ledger.account(escrow).debitsPending === 0n) return
  const left = [...turn.state.ledger.holds()].filter(hold => hold.debit === escrow)
  turn.warn('holds without an open attempt were voided at the end of a job: a defect', {
    job: job.record.id,
    holds: left.map(hold => hold.id)
  })
  turn.book({
    key: `void-left:${job.record.id}:${turn.state.ledger.head.seq}`,
    transfers: left.map(hold => ({ kind: 'void', holdId: hold.id, ref: { job: job.record.id, note: 'JOB_ENDED' } }))
  })
}

/** Transitions a job and records the time spent in the previous state. */
export function setState(turn: Turn, job: Job, state: JobState, why?: Reason): void {
  const { record } = job
  const before = record.state
  record.state = moveJob(record.id, before, state)
  if (jobEnded(state)) turn.state.unfinishedJobs.delete(job)
  else turn.state.unfinishedJobs.add(job)
  record.times = { ...record.times, [before]: (record.times[before] ?? 0) + Math.max(0, turn.now - record.stateSince) }
  record.stateSince = turn.now
  if (why === undefined) delete record.reason
  else record.reason = why
  turn.saveJob(job)
}
