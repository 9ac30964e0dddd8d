import { holdPayment } from '../billing/agreements.ts'
import { fundsOf } from '../billing/funds.ts'
import { billingOf, billingPolicy } from '../billing/policy.ts'
import { behindReason } from '../billing/takeover.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { trustObstacle } from '../verification/admission.ts'
import { attemptPolicy, isAuthoritative } from '../verification/attempt-policy.ts'
import { mayBeginAnother, wouldBegin } from '../verification/collusion/unproven-workers.ts'
import { isComparable } from '../verification/comparability.ts'
import { prepareVerification } from '../verification/pipeline/lease-setup.ts'
import { decidesAlone, fixedReplicas, isOnProbation, verificationPolicy } from '../verification/policy.ts'
import { isBanned } from '../../verification/worker-reputation.ts'
import { accuserIn, reputationOf } from '../verification/trust.ts'
import { reason } from '../../model/reasons.ts'
import {
  type Attempt,
  attemptsIn,
  type CommittedAttempt,
  type EndedAttempt,
  revealedAttempts,
  type RunningAttempt,
  transitionAttempt
} from '../attempt.ts'
import { type AttemptContext, idOf } from '../job-state.ts'
import { retractLoss } from '../lost-time.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { slotsOf } from '../workers.ts'
import { excuseAbsence, lastSeenAt, progressMs } from './absence.ts'
import { endAttempt, requeue } from './attempts.ts'
import { mayRun } from './eligibility.ts'
import { isDistrusted } from '../verification/trust.ts'
import { retractLostMachine } from './lost-machines.ts'

// An attempt *lapses* when its worker is absent for too long. For billing and verification it has then expired: its
// hold is void and its chunk is open to others. But the worker is not told to stop. When it returns, the attempt is
// *adopted* under its old epoch and price, provided that the worker could lease the chunk now and that no result was
// revealed meanwhile. Otherwise the worker learns that the attempt is unknown, which is no strike.

type Lapsed = AttemptContext<EndedAttempt>

/** Each adoption writes to the journal and restarts the wait for the worker. */
const MAX_UNTRUSTED_ADOPTIONS = 8

/** Finds a lapsed attempt of this worker whose chunk is still undecided. */
export function findLapsed(
  { jobs, unfinishedJobs }: CoordinatorState,
  worker: string,
  id: AttemptId
): Lapsed | undefined {
  const job = jobs.get(id.jobId)
  const chunk = job?.chunks[id.chunk]
  if (job === undefined || !unfinishedJobs.has(job) || (chunk?.state !== 'PENDING' && chunk?.state !== 'ACTIVE'))
    return undefined
  const attempt = chunk.attempts.find(({ epoch }) => epoch === id.epoch)
  const isLapsed = attempt?.state === 'EXPIRED' && attempt.lapse !== undefined && attempt.worker === worker
  return isLapsed ? { job, chunk, attempt } : undefined
}

/**
 * Revives a lapsed attempt that its worker has reported, if the rules allow it. The caller must request the reveal of a
 * committed one.
 */
export function adopt(turn: Turn, peer: string, id: AttemptId | undefined): AttemptContext | undefined {
  const lapsed = id === undefined ? undefined : findLapsed(turn.state, peer, id)
  const worker = turn.state.workers.get(peer)
  if (lapsed === undefined || worker === undefined) return undefined
  if (!keepsStanding(turn, lapsed) || !fitsChunk(turn, lapsed, worker)) return undefined
  const { job, chunk } = lapsed
  prepareVerification(turn, job, chunk, worker, verificationPolicy(turn.state, job, peer, turn.now))
  leaveBatch(lapsed)
  retractLostMachine(lapsed)
  const found = { job, chunk, attempt: revive(turn, lapsed) }
  holdPayment(turn, job, idOf(found), found.attempt)
  if (found.attempt.state === 'COMMITTED') {
    job.runningHolds.delete(found.attempt)
    job.live.expiries.delete(peer)
  } else occupySlot(turn, found, worker)
  recallSlowerCopies(turn, found)
  requeue(turn, job, chunk)
  turn.info('the work of a returning worker is adopted', { ...idOf(found), worker: peer })
  return found
}

/** Whether the terms of the lease still apply, and the job can still pay. */
function keepsStanding(turn: Turn, { job, attempt }: Lapsed): boolean {
  const { state, now } = turn
  const { worker, adoptions = 0 } = attempt
  if (attemptPolicy(attempt).enforcesQuotas && adoptions >= MAX_UNTRUSTED_ADOPTIONS) return false
  if (state.dismissed.has(worker) || isDistrusted(job, worker) || behindReason(state) !== undefined) return false
  if (isBanned(reputationOf(state, worker), now, accuserIn(state, job))) return false
  if (trustObstacle(state, job, worker, now) !== undefined) return false
  if (isAuthoritative(attempt) && !decidesAlone(state, job, worker, now)) return false
  const billing = billingOf(attempt)
  if (billing !== billingPolicy(state, job, worker)) return false
  return !billing.usesEscrow || fundsOf(turn, job) >= attempt.price
}

/** The rules for a new lease, for both the worker's former and its current host. */
function fitsChunk(turn: Turn, { job, chunk, attempt }: Lapsed, worker: WorkerView): boolean {
  const { numericClass = '', network, commitment, isCheck } = attempt
  const couldCopy = revealedAttempts(chunk).length > 0 && commitment === undefined && isCheck !== true
  if (couldCopy || !isComparable(chunk, numericClass) || job.live.avoidedClasses.has(numericClass)) return false
  if (![worker, { ...worker, network }].every(host => mayRun(job, chunk, host, Infinity))) return false
  return !wouldBegin(chunk) || !isOnProbation(turn, job, worker) || mayBeginAnother(turn, job, worker)
}

/** The worker may have learned whether its result was drawn for an audit, so another worker must confirm it. */
function leaveBatch({ job, chunk, attempt: { commitment } }: Lapsed): void {
  if (commitment === undefined) return
  delete commitment.auditBy
  if (commitment.batch === undefined) return
  job.live.batches.get(commitment.batch.id)?.members.delete(chunk.index)
  delete commitment.batch
  chunk.quorum = Math.max(2, chunk.quorum)
}

/** A commitment stays binding. A result that was revealed without one is committed to anew. */
function revive(turn: Turn, lapsed: Lapsed): Attempt {
  const { job, attempt } = lapsed
  const { lapse, commitment } = attempt
  if (lapse !== undefined) {
    excuseAbsence(lapsed, lapse.at - lastSeenAt(turn.state, attempt))
    attempt.awayMs = (attempt.awayMs ?? 0) + Math.max(0, turn.now - lapse.at)
    retractLoss(job, lapse.loss)
  }
  attempt.adoptions = (attempt.adoptions ?? 0) + 1
  attempt.expiresAt = turn.now + turn.state.config.leaseTtlMs
  for (const field of ['lapse', 'reason', 'retryAtMs', 'endedAt', 'pausedAt', 'result'])
    Reflect.deleteProperty(attempt, field)
  if (commitment !== undefined && commitment.hash !== '')
    return transitionAttempt<CommittedAttempt>(attempt, idOf(lapsed), { state: 'COMMITTED', reveal: { lost: 0 } })
  delete attempt.commitment
  return transitionAttempt<RunningAttempt>(attempt, idOf(lapsed), { state: 'RUNNING' })
}

function occupySlot({ now }: Turn, found: AttemptContext, worker: WorkerView): void {
  const { leasedAt, queuedMs } = found.attempt
  const key = attemptKey(idOf(found))
  const { sha256 } = found.chunk.input
  if (queuedMs === undefined) worker.inFlight.add(key, sha256, slotsOf(worker), now)
  else worker.inFlight.add(key, sha256, Infinity, leasedAt + queuedMs)
}

/**
 * Recalls the copies that are behind the adopted attempt. Where votes decide they go on, or a colluding worker could
 * return only if an honest host had replaced it.
 */
function recallSlowerCopies(turn: Turn, found: AttemptContext): void {
  const { state, now } = turn
  const { job, chunk, attempt } = found
  if (!isAuthoritative(attempt) && (fixedReplicas(job) !== 1 || attempt.adoptions !== 1 || chunk.disputed)) return
  const totalMs = (run: Attempt): number => (run.resumedMs ?? 0) + progressMs(state, { job, chunk, attempt: run }, now)
  for (const copy of attemptsIn(chunk, 'LEASED', 'RUNNING')) {
    if (copy.epoch <= attempt.epoch || copy.worker === state.self || totalMs(copy) >= totalMs(attempt)) continue
    const why = reason('SUPERSEDED', 'a worker that is further along has returned')
    endAttempt(turn, { job, chunk, attempt: copy }, 'RECALLED', why)
  }
}
