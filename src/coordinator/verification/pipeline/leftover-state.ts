// Carries out the plans of cold-checks.ts.
import { reason } from '../../../model/reasons.ts'
import {
  type Attempt,
  attemptsIn,
  hostOf,
  isPaid,
  openAttempts,
  resultsDiffer,
  type RevealedAttempt,
  revealedAttempts
} from '../../attempt.ts'
import { payAndRevoke } from '../../billing/settlement.ts'
import { type AttemptContext, type Chunk, chunksAt, type Job } from '../../job-state.ts'
import { endAttempt, firstQuorum, notifyAccepted, requeue } from '../../scheduling/attempts.ts'
import { earnLeases, LEASES_PER_RESULT } from '../../scheduling/lease-quota.ts'
import type { Turn } from '../../turn.ts'
import { tallyOf } from '../tallies.ts'
import { isWarmRun, restsOnWarmRun, WARM_RESULTS } from '../warm-runs.ts'
import { participants } from '../../scheduling/eligibility.ts'
import { COALITION } from '../collusion/hosts.ts'
import { maxColluders } from '../collusion/unable-hosts.ts'
import type { WarmPlan } from './cold-checks.ts'
import { doubtPaidResults } from './paid-results.ts'
import { undoDecision } from './unpaid-results.ts'
import { payRightResult, payWarmClaims, recordWarmClaim } from '../../billing/warm-claims.ts'
import { comparesBytes, isComparable, provedNondeterministic } from '../comparability.ts'
import { mayStemFromState, referenceResult } from './repeat-runs.ts'

const WITHDRAWN = reason('NOT_DETERMINISTIC', 'it came from a warm process, and the chunk needs a cold run')

export function runCold(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  { isHere, isRoutine, by }: Extract<WarmPlan, { kind: 'run-cold' }>
): void {
  const { record } = job
  if (isRoutine) {
    record.coldCheck = { app: record.spec.app.hash, chunk: chunk.index, verified: record.verified }
    chunk.isColdCheck = true
  }
  chunk.runsCold = true
  if (by !== undefined) chunk.coldRunBy = by
  if (isHere) chunk.audit = 'trusted'
  else {
    chunk.quorum = openAttempts(chunk).length + 1
    if (chunk.audit === 'trusted') chunk.audit = 'any'
  }
  requeue(turn, job, chunk)
}

/** Sets warm results aside. Their workers are paid, or get a claim if a coalition could have staged the evidence. */
export function withdrawWarmResults(turn: Turn, job: Job, chunk: Chunk, attempts: readonly RevealedAttempt[]): void {
  const { leftoverState } = job.record
  for (const attempt of attempts) withdraw(turn, { job, chunk, attempt }, leftoverState?.isProved !== false)
  payWarmClaims(turn, job)
  chunk.runsCold = true
  if (chunk.state === 'VERIFIED') return
  if (leftoverState === undefined && attempts.some(({ worker }) => worker === turn.state.self)) chunk.audit = 'trusted'
  else {
    chunk.disputed &&= resultsDiffer(chunk)
    if (openAttempts(chunk).length === 0 || chunk.coldRunBy !== undefined) {
      delete chunk.coldRunBy
      chunk.quorum = firstQuorum(job)
      delete chunk.audit
    }
  }
  requeue(turn, job, chunk)
}

function withdraw(turn: Turn, found: AttemptContext<RevealedAttempt>, paysNow: boolean): void {
  const { job, attempt } = found
  if (attempt.worker !== turn.state.self) earnLeases(job, attempt.worker, LEASES_PER_RESULT)
  if (!paysNow) recordWarmClaim(turn, found)
  if (attempt.worker === turn.state.self || !paysNow) return endAttempt(turn, found, 'RECALLED', WITHDRAWN)
  payAndRevoke(turn, found, WITHDRAWN)
  notifyAccepted(turn, found)
  const batch = job.live.batches.get(attempt.commitment?.batch?.id ?? '')
  if (batch !== undefined) batch.dirty = true
}

/** The job goes on with one process for each chunk, and computes its warm results again. */
export function goCold(turn: Turn, job: Job, shownBy: Chunk, isProved: boolean): void {
  const { record } = job
  const before = record.leftoverState
  if (before !== undefined && (before.isProved || !isProved)) return
  record.leftoverState = { chunk: before?.chunk ?? shownBy.index, isProved }
  turn.saveJob(job)
  payWarmClaims(turn, job)
  if (before !== undefined) return
  turn.warn('warm results depend on earlier chunks, so the job goes on cold', { job: record.id, chunk: shownBy.index })
}

/** Withdraws the unpaid warm results of a job that has gone cold. Call it when no chunk is being decided. */
export function withdrawUnpaidWarmResults(turn: Turn, job: Job): readonly Chunk[] {
  if (job.record.leftoverState === undefined || job.live.hasNoWarmResults === true) return []
  job.live.hasNoWarmResults = true
  const chunks = chunksAt(job, [...job.active, ...job.unpaid]).filter(chunk => revealedAttempts(chunk).some(isWarmRun))
  for (const chunk of chunks) {
    const accepted = attemptsIn(chunk, 'VERIFIED')
    if (accepted.length > 0 && !restsOnWarmRun(accepted)) continue
    if (accepted.length > 0) undoDecision(turn, job, chunk)
    // also the cold ones, which may no longer have their lists of files
    for (const attempt of accepted) withdraw(turn, { job, chunk, attempt }, true)
    withdrawWarmResults(turn, job, chunk, attemptsIn(chunk, 'REVEALED').filter(isWarmRun))
  }
  doubtPaidResults(turn, job, WARM_RESULTS)
  return chunks
}

/**
 * Notes a rejected warm result. Its worker runs cold from now on, and so has the excuse of state only once. If a
 * routine cold check has overturned it, the results that were accepted on the same grounds may be wrong too.
 */
export function noteDoubtedWarmResult(turn: Turn, { job, chunk, attempt }: AttemptContext): void {
  tallyOf(job, attempt.worker).runsCold = true
  if (chunk.isColdCheck === true) goCold(turn, job, chunk, false)
  payWarmClaims(turn, job)
}

/** Compares the warm results that were set aside with the accepted one. The coordinator believes its own. */
export function judgeWithdrawnResults(turn: Turn, job: Job, chunk: Chunk, accepted: string): void {
  const { state } = turn
  if (provedNondeterministic(job)) return
  for (const attempt of attemptsIn(chunk, 'RECALLED')) {
    if (attempt.reason.text !== WITHDRAWN.text) continue
    const found = { job, chunk, attempt }
    if (attempt.result?.value === accepted) payRightResult(turn, found)
    else if (!ranSameApp(chunk, attempt)) continue
    else if (attempt.worker === state.self) {
      // under a comparator, another machine's result may differ by mere rounding
      const isAlike = comparesBytes(job) || referenceResult(state, chunk)?.result.value === accepted
      if (isAlike && mayStemFromState(state, chunk, attempt)) goCold(turn, job, chunk, true)
    }
    // Only its hash is left. Under a comparator that differs by mere rounding, which must not get forgers paid.
    else if (comparesBytes(job)) noteBlamedState(turn, found)
    else noteDoubtedWarmResult(turn, found)
  }
}

/** Warm results that were paid and then computed again may hold the proof that the other hosts' claims lack. */
export function judgeRevokedResults(turn: Turn, job: Job, chunk: Chunk, accepted: string): void {
  if (job.record.leftoverState?.isProved !== false || provedNondeterministic(job) || !comparesBytes(job)) return
  for (const attempt of attemptsIn(chunk, 'REVOKED').filter(isPaid).filter(isWarmRun)) {
    const differs = attempt.result !== undefined && attempt.result.value !== accepted
    const isAlike = ranSameApp(chunk, attempt) && isComparable(chunk, attempt.numericClass ?? '')
    if (differs && isAlike) noteBlamedState(turn, { job, chunk, attempt })
  }
}

/** A chunk that starts again takes the job's newest app, whose results say nothing about those of an earlier one. */
function ranSameApp(chunk: Chunk, attempt: Attempt): boolean {
  return (attempt.app ?? 0) === (chunk.app ?? 0)
}

/**
 * Notes a wrong result that leftover state could explain. From an own machine or most hosts it shows that the app is at
 * fault. More than 30 % of the hosts would not be enough: a coalition needs only one honest machine's error for that.
 */
export function noteBlamedState(turn: Turn, { job, chunk, attempt }: AttemptContext): void {
  tallyOf(job, attempt.worker).blamesState = true
  // not those that have left or were banned, since a coalition could return with new addresses
  const blaming = participants(turn.state, job).filter(({ peer }) => job.live.tallies.get(peer)?.blamesState === true)
  const allHosts = maxColluders(turn.state, job, chunk) / COALITION
  const areMost = new Set(blaming.map(hostOf)).size > Math.max(1, allHosts / 2)
  if (attempt.own === true || areMost) goCold(turn, job, chunk, true)
  noteDoubtedWarmResult(turn, { job, chunk, attempt })
}
