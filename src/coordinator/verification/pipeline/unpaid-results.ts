import { reason } from '../../../model/reasons.ts'
import { CERTAIN } from '../../../verification/credibility.ts'
import type { Evidence } from '../../../verification/evidence.ts'
import { agreedFiles, attemptsIn, transitionAttempt, type RevealedAttempt } from '../../attempt.ts'
import { removeUnpaid } from '../../billing/settlement.ts'
import { endAttempt, exclude, requeue, setChunkState } from '../../scheduling/attempts.ts'
import { isProven, isStruck } from '../trust.ts'
import { type Chunk, chunksAt, type AttemptContext, idOf, type Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import { retractResult } from '../../result-feed.ts'
import type { Turn } from '../../turn.ts'
import { emptyOpenBatch, uncheckedResults } from './audits.ts'
import { riskOf } from './decide.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { setRisk, uncountResult } from '../../job-counts.ts'
import { hasSampledChecker } from '../policy.ts'
import { passedChecker, requestCheck } from './checker-verdicts.ts'

// Review of unpaid results after one of their workers is penalized. For paid ones, see paid-results.ts.

/**
 * Revokes a struck worker's unaudited results and reviews its accepted, unpaid ones.
 * @param evidence for the strike
 */
export function reviewResults(turn: Turn, job: Job, worker: string, evidence: Evidence | undefined): void {
  emptyOpenBatch(turn, job, worker)
  const unchecked = uncheckedResults(job, worker)
  // Another member can get any worker struck, so that must not affect this job. Its audits continue, or an attacker
  // would provoke such a strike to escape them.
  if (!isStruck(turn.state, job, worker, turn.now)) return
  for (const found of unchecked) revokeAttempt(turn, found, evidence)
  for (const chunk of chunksAt(job, [...job.unpaid, ...job.active])) {
    if (supportOf(chunk, worker) !== undefined) reviewResult(turn, job, chunk, evidence)
  }
}

/** Reviews a result at most once: a flaky app fails many audits, on all workers. */
export function reviewOnce(turn: Turn, job: Job, chunk: Chunk, doubted: RevealedAttempt | undefined): void {
  if (doubted === undefined || attemptsIn(chunk, 'VERIFIED').some(({ isDoubted }) => isDoubted)) return
  reviewResult(turn, job, chunk, undefined)
  if (doubted.state === 'REVEALED') doubted.isDoubted = true
}

export function supportOf(chunk: Chunk, worker: string): RevealedAttempt | undefined {
  return chunk.state === 'VERIFIED' ? attemptsIn(chunk, 'VERIFIED').find(own => own.worker === worker) : undefined
}

/** Reopens a chunk after a supporter was penalized, unless the remaining support suffices. */
function reviewResult(turn: Turn, job: Job, chunk: Chunk, evidence: Evidence | undefined): void {
  if (passedChecker(job, chunk)) return
  const supporters = attemptsIn(chunk, 'VERIFIED')
  const { credible, risk, isEnough } = weighSupport(turn.state, job, chunk, supporters, turn.now)
  if (isEnough) {
    setRisk(job, chunk, risk)
    turn.saveChunk(job, chunk)
    return
  }
  const agreeing = supporters.filter(({ result }) => result.value === chunk.value)
  const files = agreedFiles(agreeing)
  // the list that was kept may be that of a struck worker
  if (files !== undefined) for (const { result } of agreeing) result.files = files
  revokeResult(turn, job, chunk)
  for (const attempt of supporters) {
    const found = { job, chunk, attempt }
    // earlier draws no longer count: attackers keep only the results whose draws were lucky
    delete attempt.isCheck
    if (credible.includes(attempt)) transitionAttempt<RevealedAttempt>(attempt, idOf(found), { state: 'REVEALED' })
    else revokeAttempt(turn, found, evidence)
  }
  if (credible.length === 0) return
  if (hasSampledChecker(job)) requestCheck(job, chunk, turn.now)
  else {
    // another worker has to agree with those that are left
    chunk.disputed = true
    chunk.quorum = 1 + credible.length
  }
  requeue(turn, job, chunk)
}

function revokeAttempt(turn: Turn, found: AttemptContext, evidence: Evidence | undefined): void {
  const { job, chunk, attempt } = found
  job.record.checks.revoked++
  exclude(chunk, attempt.worker)
  chunk.quorum = 1
  delete chunk.audit
  const text =
    'another result of this worker was wrong, so that this one, which no trusted run has checked, does not count'
  endAttempt(turn, found, 'REVOKED', reason('REVOKED', text), { evidence })
  requeue(turn, job, chunk)
}

/** The chunk's results are compared again, and nothing is owed for them. */
export function undoDecision(turn: Turn, job: Job, chunk: Chunk): void {
  revokeResult(turn, job, chunk)
  for (const attempt of attemptsIn(chunk, 'VERIFIED'))
    transitionAttempt<RevealedAttempt>(attempt, idOf({ job, chunk, attempt }), { state: 'REVEALED' })
  requeue(turn, job, chunk)
}

/** Revokes a chunk's accepted value and the pay owed for it. */
function revokeResult(turn: Turn, job: Job, chunk: Chunk): void {
  if (chunk.storedAt !== undefined) {
    retractResult(turn, job, chunk)
    removeUnpaid(turn.state, job, chunk)
    uncountResult(job, chunk)
    delete chunk.storedAt
  }
  delete chunk.value
  delete chunk.risk
  setChunkState(job, chunk, 'PENDING')
}

/** The support for a chunk's value without struck workers. */
export function weighSupport(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  supporters: readonly RevealedAttempt[],
  now: number
): { readonly credible: readonly RevealedAttempt[]; readonly risk: number; readonly isEnough: boolean } {
  const credible = supporters.filter(({ worker }) => !isStruck(state, job, worker, now))
  const risk = credible.length === 0 ? CERTAIN : riskOf(state, job, chunk, credible, chunk.value ?? '', now)
  // unbatched supporters risk no audit, however many: they could confirm only forgeries that are sure to pass
  const stands =
    credible.some(isAuthoritative) ||
    credible.some(
      ({ commitment, worker, network }) => commitment?.batch !== undefined && isProven(state, job, worker, now, network)
    )
  return { credible, risk, isEnough: stands && risk <= job.policy.epsilon * CERTAIN }
}
