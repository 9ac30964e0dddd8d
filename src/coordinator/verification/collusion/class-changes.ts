import { reason } from '../../../model/reasons.ts'
import { attemptIsLive } from '../../../model/states.ts'
import { type Attempt, attemptsIn, countedValue, hostOf, openAttempts, revealedAttempts } from '../../attempt.ts'
import { type Chunk, chunksAt, type Job, type ResultWait } from '../../job-state.ts'
import type { Turn } from '../../turn.ts'
import { once } from '../../../util/once.ts'
import { auditWholeBatch } from '../pipeline/audits.ts'
import { filesDueMs } from '../pipeline/awaited-files.ts'
import { demoteWorker } from '../pipeline/strikes.ts'
import { endAttempt, requeue, fallBackToReferenceRun } from '../../scheduling/attempts.ts'
import { chunkNumericClass, comparesByClass, withoutOpen, workerClass } from '../comparability.ts'
import { fixedReplicas } from '../policy.ts'
import { presentHostCount, presentWorkers } from './credit.ts'
import { decisiveClasses, hasOtherClass } from './decisive-classes.ts'
import { awardedWorkers, canBeTaken, mayRun } from '../../scheduling/eligibility.ts'
import { COALITION } from './hosts.ts'
import { isAuthoritative } from '../attempt-policy.ts'

// An attacker can claim a numeric class that is one host short and withhold the missing result. So a stuck chunk
// restarts in another class, and its job avoids the first for a while.

/** Restarts a chunk in another class. Returns false if no other class could decide it. */
export function changeClass(turn: Turn, job: Job, chunk: Chunk, classes = decisiveClasses(turn, job)): boolean {
  const begun = chunkNumericClass(chunk) ?? ''
  if (!hasOtherClass(classesFor(turn, job, chunk, classes), chunk)) return false
  // do not avoid a class that merely vanished: it may return
  if (classes.has(begun)) {
    job.live.avoidedClasses.add(begun)
    job.avoidance.since = turn.now
  }
  doubtContradicted(turn, job, chunk)
  for (const attempt of openAttempts(chunk)) auditWholeBatch(job, attempt)
  const why = reason(
    'NUMERIC_CLASS_DIFFERS',
    `no worker of its numeric class "${begun}" is left to check its result: the chunk runs again on other machines`
  )
  for (const attempt of openAttempts(chunk)) endAttempt(turn, { job, chunk, attempt }, 'RECALLED', why)
  chunk.quorum = fixedReplicas(job) ?? 1
  delete chunk.audit
  requeue(turn, job, chunk)
  return true
}

/**
 * No other class can judge these results, so any without a majority counts as a failed check. Otherwise a malicious
 * worker could escape exactly the audits that would expose it.
 */
function doubtContradicted(turn: Turn, job: Job, chunk: Chunk): void {
  const results = revealedAttempts(chunk)
  for (const attempt of results) {
    const agreeing = results.filter(other => countedValue(other) === countedValue(attempt))
    if (2 * agreeing.length <= results.length) demoteWorker(turn, { job, chunk, attempt })
  }
}

/** Those of these classes in which a worker may begin the chunk. */
function classesFor({ state }: Turn, job: Job, chunk: Chunk, classes: ReadonlySet<string>): readonly string[] {
  const reset = withoutOpen(chunk)
  const able = awardedWorkers(state, job).filter(worker => mayRun(job, reset, worker, Infinity))
  return able.map(worker => workerClass(job, worker)).filter(numericClass => classes.has(numericClass))
}

/** Timeout for a missing result in a class, and the initial avoidance period. */
function classTimeoutMs(job: Job): number {
  return 2 * filesDueMs(job)
}

/** Maximum lost runs per result. An attacker could exhaust a chunk's attempts long before the timeout. */
const MAX_LOST_RUNS = 8

function lostRuns(chunk: Chunk): number {
  return attemptsIn(chunk, 'FAILED', 'EXPIRED').length
}

function lackOf({ state, now }: Turn, chunk: Chunk, before: ResultWait | undefined): ResultWait {
  const [numericClass, results] = [chunkNumericClass(chunk), resultsOf(chunk).length]
  if (before === undefined || before.numericClass !== numericClass || results > before.results)
    return { numericClass, results, lostBefore: lostRuns(chunk), ms: 0, seenAt: now }
  // do not count the time an audited result waited for its batch
  const moreMs = lacksResult(chunk) ? Math.max(0, now - before.seenAt) : 0
  // the timeout restarts after an outage
  return { ...before, ms: Math.min(before.ms + moreMs, now - state.responsiveSince), seenAt: now }
}

/**
 * Moves a chunk whose next result is overdue and depends on a few hosts, if another class has an idle worker;
 * otherwise tries a reference run. The timeout is skipped after many lost runs and, except for audits, in an avoided
 * class.
 */
export function leaveSlowClasses(turn: Turn, job: Job): void {
  if (!comparesByClass(job)) return
  const { state, now } = turn
  const classes = once(() => decisiveClasses(turn, job))
  const idleClasses = once(() => {
    const idle = awardedWorkers(state, job).filter(({ inFlight }) => inFlight.size === 0)
    return [...classes()].filter(numericClass => idle.some(worker => workerClass(job, worker) === numericClass))
  })
  endAvoidance(job, now)
  // the classes that are avoided may be all that can run a chunk
  const first = chunksAt(job, job.live.avoidedClasses.size > 0 ? job.needsAttempt : []).find(
    ({ state }) => state === 'PENDING'
  )
  if (first !== undefined && classes().size > 0 && classesFor(turn, job, first, classes()).length === 0)
    job.live.avoidedClasses.clear()
  for (const index of job.live.lacks.keys()) if (!job.active.has(index)) job.live.lacks.delete(index)
  for (const chunk of chunksAt(job, job.active)) {
    const lack = lackOf(turn, chunk, job.live.lacks.get(chunk.index))
    job.live.lacks.set(chunk.index, lack)
    if (chunk.state !== 'ACTIVE' || !lacksResult(chunk)) continue
    const begun = chunkNumericClass(chunk) ?? ''
    const isOverdue = lack.ms > classTimeoutMs(job)
    const isAvoided =
      job.live.avoidedClasses.has(begun) && !classes().has(begun) && mayMoveImmediately(turn, job, chunk)
    const isExhaustingAttempts = lostRuns(chunk) - lack.lostBefore >= MAX_LOST_RUNS
    if (!(isOverdue || isAvoided || isExhaustingAttempts) || !isLeftToFew(turn, job, chunk)) continue
    const hasMoved =
      (isExhaustingAttempts || hasOtherClass(idleClasses(), chunk)) && changeClass(turn, job, chunk, classes())
    if (isOverdue && !hasMoved) fallBackToReferenceRun(turn, job, chunk)
  }
}

/**
 * Expires avoidance, since an attacker can get an honest class avoided. The period doubles while nothing completes, to
 * limit unpaid runs of an undecidable chunk.
 */
function endAvoidance(job: Job, now: number): void {
  const { avoidance, record } = job
  const { avoidedClasses } = job.live
  if (record.verified > avoidance.verified) avoidance.failedRounds = 0
  if (avoidedClasses.size === 0 || now - avoidance.since <= classTimeoutMs(job) * 2 ** avoidance.failedRounds) return
  avoidedClasses.clear()
  avoidance.failedRounds++
  avoidance.verified = record.verified
}

/** Excludes results with an outstanding reveal request, which may never be answered. */
function resultsOf(chunk: Chunk): readonly Attempt[] {
  return attemptsIn(chunk, 'COMMITTED', 'REVEALED').filter(
    attempt => attempt.state !== 'COMMITTED' || attempt.reveal.askedAt === undefined
  )
}

function lacksResult(chunk: Chunk): boolean {
  const open = openAttempts(chunk)
  if (open.length === 0 || open.some(isAuthoritative)) return false
  // the quorum does not grow while a speculative copy runs, and attackers can keep one running
  return resultsOf(chunk).length < Math.max(chunk.quorum, open.length)
}

/** Cutting audits and disputes short would favor accomplices, which respond instantly. */
function mayMoveImmediately({ state }: Turn, job: Job, chunk: Chunk): boolean {
  if (!chunk.disputed) return chunk.audit === undefined && resultsOf(chunk).length > 0
  return !chunk.attempts.some(attempt => attemptIsLive(attempt.state)) && !canBeTaken(state, job, chunk)
}

/** True if the hosts that run or could run the chunk might all collude. */
function isLeftToFew({ state }: Turn, job: Job, chunk: Chunk): boolean {
  const running = attemptsIn(chunk, 'LEASED', 'RUNNING')
  const able = presentWorkers(state, job).filter(
    worker => worker.offer !== undefined && mayRun(job, chunk, worker, Infinity)
  )
  return new Set([...running, ...able].map(hostOf)).size <= Math.max(1, COALITION * presentHostCount(state, job))
}
