import { reason } from '../../model/reasons.ts'
import { CERTAIN } from '../rules/credibility.ts'
import type { Evidence } from '../rules/evidence.ts'
import { agreedFiles, attemptsIn, become, type RevealedAttempt } from '../../coordinator/attempt.ts'
import { removeUnpaid } from '../../billing/coordinator/settlement.ts'
import { endAttempt, exclude, requeue, setChunkState } from '../../coordinator/scheduling/attempts.ts'
import { isProven, isStruck } from '../trust.ts'
import { type Chunk, chunksAt, type Found, idOf, type Job } from '../../coordinator/job-state.ts'
import type { CoordinatorState } from '../../coordinator/state.ts'
import { RESULTS } from '../../coordinator/tables.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { emptyOpenBatch, uncheckedResults } from './audits.ts'
import { riskOf } from './decide.ts'

// What becomes of results that are not paid yet when one of their workers is caught. Paid ones: paid-results.ts.

/**
 * Takes back the results of a struck worker that wait for an audit, and looks again at those that were accepted and are
 * not paid: the word of struck workers counts no more.
 * @param evidence of the result the worker was struck for
 */
export function reviewResults(turn: Turn, job: Job, worker: string, evidence: Evidence | undefined): void {
  emptyOpenBatch(turn, job, worker)
  const unchecked = uncheckedResults(job, worker)
  // Another member can have any worker struck, and must not undo this job. Its audits go on: else a liar would get such
  // a strike to be rid of them.
  if (!isStruck(turn.state, job, worker, turn.now)) return
  for (const found of unchecked) revokeAttempt(turn, found, evidence)
  for (const chunk of chunksAt(job, [...job.unpaid, ...job.active])) {
    if (supportOf(chunk, worker) !== undefined) reviewResult(turn, job, chunk, evidence)
  }
}

/** Once for each result is enough: an erratic app fails many audits, and those of all workers. */
export function reviewOnce(turn: Turn, job: Job, chunk: Chunk, doubted: RevealedAttempt | undefined): void {
  if (doubted === undefined || attemptsIn(chunk, 'VERIFIED').some(({ isDoubted }) => isDoubted)) return
  reviewResult(turn, job, chunk, undefined)
  if (doubted.state === 'REVEALED') doubted.isDoubted = true
}

export function supportOf(chunk: Chunk, worker: string): RevealedAttempt | undefined {
  return chunk.state === 'VERIFIED' ? attemptsIn(chunk, 'VERIFIED').find(own => own.worker === worker) : undefined
}

/** A supporter of an accepted result was caught. Unless it is sure enough all the same, the chunk is decided again. */
function reviewResult(turn: Turn, job: Job, chunk: Chunk, evidence: Evidence | undefined): void {
  const supporters = attemptsIn(chunk, 'VERIFIED')
  const { believed, risk, isEnough } = weighSupport(turn.state, job, chunk, supporters, turn.now)
  if (isEnough) {
    if (chunk.storedAt !== undefined) job.record.risk += risk - (chunk.risk ?? 0)
    chunk.risk = risk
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
    // liars keep the results whose lots were lucky
    delete attempt.isCheck
    if (believed.includes(attempt)) become<RevealedAttempt>(attempt, idOf(found), { state: 'REVEALED' })
    else revokeAttempt(turn, found, evidence)
  }
  if (believed.length === 0) return
  // another worker has to agree with those that are left
  chunk.disputed = true
  chunk.quorum = 1 + believed.length
  requeue(turn, job, chunk)
}

function revokeAttempt(turn: Turn, found: Found, evidence: Evidence | undefined): void {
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

/** The value of a chunk does not count any more, and no worker is owed anything for it. */
export function revokeResult(turn: Turn, job: Job, chunk: Chunk): void {
  if (chunk.storedAt !== undefined) {
    removeUnpaid(turn.state, job, chunk)
    job.late.delete(chunk.index)
    delete chunk.storedAt
    job.record.verified--
    job.record.risk -= chunk.risk ?? 0
    turn.write(RESULTS.delete([job.record.id, chunk.index]))
  }
  delete chunk.value
  delete chunk.risk
  setChunkState(job, chunk, 'PENDING')
}

/** What is left of the support for a chunk's value once one of its workers is caught. Struck ones are not believed. */
export function weighSupport(
  state: CoordinatorState,
  job: Job,
  { value = '' }: Chunk,
  supporters: readonly RevealedAttempt[],
  now: number
): { readonly believed: readonly RevealedAttempt[]; readonly risk: number; readonly isEnough: boolean } {
  const believed = supporters.filter(({ worker }) => !isStruck(state, job, worker, now))
  const risk = believed.length === 0 ? CERTAIN : riskOf(state, job, believed, value, now)
  // outside of a batch no lot could catch the others, however many: they may only confirm lies that are sure to count
  const stands = believed.some(
    ({ trusted, commitment, worker, network }) =>
      trusted || (commitment?.batch !== undefined && isProven(state, job, worker, now, network))
  )
  return { believed, risk, isEnough: stands && risk <= job.policy.epsilon * CERTAIN }
}
