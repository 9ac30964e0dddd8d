import { createHash } from 'node:crypto'
import { LIMITS } from '../../../model/limits.ts'
import type { Reason, ReasonCode } from '../../../model/reasons.ts'
import { attemptIsLive } from '../../../model/states.ts'
import type { Usage } from '../../../model/task.ts'
import { usageFromWire } from '../../../protocol/codec.ts'
import type { Failed } from '../../../protocol/control.ts'
import { type Backoff, backoff } from '../../../util/backoff.ts'
import { type Attempt, attemptsIn, hostOf, resultsDiffer, revealedAttempts } from '../../attempt.ts'
import {
  endAttempt,
  exclude,
  failChunk,
  findAttempt,
  noteNodeFailure,
  requeue,
  retryLater,
  fallBackToReferenceRun
} from '../../scheduling/attempts.ts'
import { chunkNumericClass } from '../comparability.ts'
import { canBeTaken } from '../../scheduling/eligibility.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive, plannedReplicas } from '../policy.ts'
import { passesFor } from '../trust.ts'
import { recordExclusionReason } from '../../scheduling/explanations.ts'
import { type Chunk, chunksAt, type AttemptContext, type Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { doubtPaidResults } from './paid-results.ts'
import { demoteWorker, giveUpChunk, reliesOnReputation } from './strikes.ts'
import {
  areMostUnable,
  failedChecks,
  referenceFailures,
  hostsBackAt,
  isRefuted,
  mayBeSabotage,
  noteUnable,
  withMissed
} from '../collusion/unable-hosts.ts'
import { othersMayCome, spansRecentOutage } from '../collusion/votes.ts'
import { attemptPolicy } from '../attempt-policy.ts'
import { hitFormerLimit } from '../../scheduling/task.ts'
import { noteEarlyFailure } from './early-failure.ts'
import { noteAppFailure } from './exclusions.ts'
import { growMemory } from '../../memory-growth.ts'
import { awaitedFault } from '../../passing-faults.ts'

interface Failure {
  readonly failureClass: string
  readonly reason: Reason
  readonly exitCode: number
  readonly stderrTail: string
  readonly usage?: Usage
}

/** How long a chunk waits after a failure. */
const RETRY: Backoff = { firstMs: 250, maxMs: 30_000 }

export function onTaskFailed(turn: Turn, worker: string, failure: Failure & Pick<Failed, 'attempt' | 'usage'>): void {
  const found = findAttempt(turn.state, worker, failure.attempt)
  if (found !== undefined && attemptIsLive(found.attempt.state))
    onFailed(turn, found, { ...failure, ...(failure.usage && { usage: usageFromWire(failure.usage) }) })
}

/**
 * A task ended without a result. Failures of the app count against the chunk, those of the node against the worker,
 * those of the transport against neither.
 */
export function onFailed(turn: Turn, found: AttemptContext, failure: Failure): void {
  const { job, chunk, attempt } = found
  if (failure.usage !== undefined) attempt.usage = failure.usage
  if (hitFormerLimit(job, attempt, failure.reason) || growMemory(turn, found, failure.reason))
    return endAttempt(turn, found, 'RECALLED', failure.reason)
  const fault = failure.failureClass === 'transport' ? awaitedFault(turn.state, job) : undefined
  if (fault !== undefined) return endAttempt(turn, found, 'RECALLED', fault)
  blame(turn, found, failure)
  if (failure.failureClass === 'transport') retryLater(turn, found, 'FAILED', failure.reason)
  else endAttempt(turn, found, 'FAILED', failure.reason)
  if (failure.failureClass === 'app' && attempt.worker !== turn.state.self) noteAppFailure(turn, found)
  if (failure.failureClass === 'app') noteEarlyFailure(turn, found, failure.reason)
  const failures = attemptsIn(chunk, 'FAILED').length
  chunk.retryAtMs = turn.now + backoff(RETRY, failures, jitter(job, chunk))
  const { hasCredibleFailures } = attemptPolicy(attempt)
  // otherwise the first hosts back from an outage could exhaust the attempts with fake transport failures
  if (!hasCredibleFailures && 2 * failures >= maxAttempts(job, chunk))
    chunk.retryAtMs = Math.max(chunk.retryAtMs, hostsBackAt(turn.state, job))
  const tail = failure.stderrTail.trim().split('\n').slice(-5).join('\n').slice(-LIMITS.reasonChars)
  // the reason often ends with the last line already
  const detail = failure.reason.text.includes(tail) ? failure.reason.text : `${failure.reason.text}: ${tail}`
  const isAppsFault = failsInApp(chunk)
  const crashesNodes = failsNodes(chunk)
  const isExhausted = failures >= maxAttempts(job, chunk)
  const isPermanent = isAppsFault || crashesNodes || isExhausted
  const isCredible = hasCredibleFailures && failure.failureClass === 'app'
  const crashesHere = hasCredibleFailures && isPermanent && failure.reason.code === 'SANDBOX_CRASHED'
  if ((isCredible || crashesHere) && failsAnywhere(turn, found, failure) && hasProvenResult(turn, found))
    chunk.failedAtTrusted = true
  const isInDoubt = chunk.failedAtTrusted === true
  if (isInDoubt && askOthers(turn, found)) return
  // a trusted worker that never got the input does not confirm untrusted reports
  const wasNotRun = failure.failureClass === 'transport' && attempt.worker !== turn.state.self && !isExhausted
  if (isPermanent && (!hasCredibleFailures || wasNotRun) && !isInDoubt) {
    if (!isExhausted && othersMayTry(turn.state, job, chunk)) return
    if (fallBackToReferenceRun(turn, job, chunk)) return
    if (othersCanArbitrate(turn, job, chunk)) return
    if (!isExhausted && mayBeSabotage(turn, job, chunk)) {
      // skip the backoff once another failure would count, so that a broken app is reported quickly
      if (failure.failureClass !== 'transport') chunk.retryAtMs = Math.max(turn.now, hostsBackAt(turn.state, job))
      return
    }
  }
  if (isPermanent && !isCredible && !isInDoubt && awaitsAudit(turn, found))
    return failExhaustedChunk(turn, job, chunk, failure.reason.code)
  // otherwise forging results would be risk-free wherever the app fails
  const areForged = isInDoubt || (isPermanent && isRefuted(turn.state, job, chunk))
  if (areForged && chunk.state === 'ACTIVE')
    for (const shown of attemptsIn(chunk, 'REVEALED')) demoteWorker(turn, { job, chunk, attempt: shown })
  if (isAppsFault || isCredible || isInDoubt) {
    giveUpChunk(turn, job, chunk, failure.reason.code, detail)
  } else if (crashesNodes) {
    const text = `it ended the sandbox on workers of three different operators: ${detail}`
    giveUpChunk(turn, job, chunk, failure.reason.code, text)
  } else if (isExhausted) {
    const text = `${failures} attempts ended without a result; the last: ${detail}`
    giveUpChunk(turn, job, chunk, failure.reason.code, text)
  }
}

/** Fails chunks that awaited one more host's confirmation when no host is left. Returns true if any failed. */
export function failAbandonedChunks(turn: Turn, job: Job): boolean {
  const before = job.record.failed
  for (const chunk of chunksAt(job, job.needsAttempt)) {
    if (chunk.state !== 'PENDING' || !(failsInApp(chunk) || failsNodes(chunk))) continue
    if (canBeTaken(turn.state, job, chunk) || mayBeSabotage(turn, job, chunk)) continue
    const last = attemptsIn(chunk, 'FAILED').findLast(({ retryAtMs }) => retryAtMs === undefined)
    if (last !== undefined) failChunk(turn, job, chunk, last.reason.code, last.reason.text)
  }
  return job.record.failed > before
}

function failsInApp({ appFailures }: Chunk): boolean {
  return appFailures.length >= 2
}

function failsNodes({ nodeFailures }: Chunk): boolean {
  return nodeFailures.length >= 3
}

/** True while audits of a proven host are undelivered. Failing the chunk would let its other results stand. */
function awaitsAudit(turn: Turn, found: AttemptContext): boolean {
  const { job, chunk, attempt } = found
  const { state } = turn
  if (attempt.worker === state.self || failedChecks(withMissed(chunk)) === failedChecks(chunk)) return false
  return hasProvenResult(turn, found) && !isRefuted(state, job, chunk) && !areMostUnable(state, job, chunk)
}

/**
 * When a job fails with undelivered or disputed audits, which accomplices can prolong until its timeout, no host is
 * penalized but a retry verifies their results again.
 */
export function doubtUnaudited(turn: Turn, job: Job): void {
  const inDoubt = (chunk: Chunk): readonly Attempt[] => {
    const shown = attemptsIn(chunk, 'REVEALED')
    if (isRefuted(turn.state, job, withMissed(chunk))) return shown
    return resultsDiffer(chunk) ? shown.filter(({ commitment }) => commitment?.batch !== undefined) : []
  }
  const results = chunksAt(job, job.active)
    .flatMap(inDoubt)
    .filter(shown => reliesOnReputation(turn, job, shown))
  for (const host of new Set(results.map(hostOf))) doubtPaidResults(turn, job, host)
}

/** Maximum attempts per chunk, including blameless ones. */
const MAX_CHUNK_ATTEMPTS = 100

/** Fails a chunk after too many attempts. A result that none could confirm counts as forged. */
export function failExhaustedChunk(turn: Turn, job: Job, chunk: Chunk, code: ReasonCode): void {
  // among hundreds of hosts a dispute needs more results than that, see `maxRunsOf`
  const votes = resultsDiffer(chunk) ? revealedAttempts(chunk).length : 0
  if (chunk.attempts.length - votes < MAX_CHUNK_ATTEMPTS || fallBackToReferenceRun(turn, job, chunk)) return
  if (chunk.state === 'ACTIVE' && isRefuted(turn.state, job, withMissed(chunk)))
    for (const attempt of attemptsIn(chunk, 'REVEALED')) demoteWorker(turn, { job, chunk, attempt })
  giveUpChunk(turn, job, chunk, code, `${chunk.epoch} attempts ended without a result`)
}

/** False if only a trusted machine failed, and it may be too slow, too small or unsuitable for the app. */
function failsAnywhere(
  { state, now }: Turn,
  { job, chunk, attempt }: AttemptContext,
  { reason: { code } }: Failure
): boolean {
  if (failedChecks(chunk) > 0) return true
  return code !== 'TIMEOUT' && code !== 'MEMORY_EXCEEDED' && passesFor(state, job, attempt.worker, now) > 0
}

function hasProvenResult(turn: Turn, { job, chunk }: AttemptContext): boolean {
  return chunk.state === 'ACTIVE' && attemptsIn(chunk, 'REVEALED').some(shown => reliesOnReputation(turn, job, shown))
}

/**
 * Runs the chunk on more hosts before penalizing one, since apps can be flaky on trusted machines too. Returns false
 * if enough have failed or none is left.
 */
function askOthers(turn: Turn, { job, chunk, attempt }: AttemptContext): boolean {
  const { state } = turn
  const here = referenceFailures(state, chunk)
  if (here === 0 && fallBackToReferenceRun(turn, job, chunk)) return true
  // a dispute would only trigger another reference run
  if (here > (chunk.disputed ? 0 : 1)) return false
  // after an outage, a reference run precedes the workers' return; if none returns, a second one decides
  const areAway = attempt.worker === state.self && spansRecentOutage(state, chunk, turn.now)
  if (isRefuted(state, job, chunk) || !(areAway || othersCanArbitrate(turn, job, chunk))) return false
  if (attempt.worker === state.self) chunk.audit = 'any'
  chunk.quorum = Math.max(chunk.quorum, attemptsIn(chunk, 'REVEALED').length + 1)
  requeue(turn, job, chunk)
  return true
}

/** True if the chunk has a result and other hosts can still arbitrate between it and the failure reports. */
function othersCanArbitrate({ state, now }: Turn, job: Job, chunk: Chunk): boolean {
  // count only checks: accomplices could use up the attempts before enough checks fail to expose a forgery
  const failed = attemptsIn(chunk, 'FAILED').filter(({ isCheck }) => isCheck === true || !isAdaptive(job))
  if (failed.length >= maxAttempts(job, chunk) || attemptsIn(chunk, 'REVEALED').length === 0) return false
  // awards expire together, and an accomplice could time its failure to their renewal
  const isAnyLeft = resultsDiffer(chunk) ? othersMayCome(state, job, chunk, now) : canBeTaken(state, job, chunk)
  return isAnyLeft && !areMostUnable(state, job, chunk)
}

/**
 * True while the coordinator is busy with another chunk and a worker could run this one. False failure reports would
 * otherwise queue every chunk for serial reference runs. Workers are believed once a chunk has really failed.
 */
function othersMayTry(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return (
    job.record.failed === 0 &&
    canRunReference(state, job, chunkNumericClass(chunk)) &&
    chunksAt(job, job.active).some(({ audit }) => audit === 'trusted') &&
    canBeTaken(state, job, chunk)
  )
}

function blame(turn: Turn, { job, chunk, attempt }: AttemptContext, { failureClass, reason }: Failure): void {
  const { worker } = attempt
  if (reason.code === 'IMAGE_UNAVAILABLE' || reason.code === 'IMAGE_REFUSED') {
    // it gets no more chunks of the job until it bids again
    job.live.awards.delete(worker)
    recordExclusionReason(turn.state, job, worker, [reason])
  }
  if (failureClass !== 'transport') exclude(chunk, worker)
  if (failureClass !== 'transport' && !attemptPolicy(attempt).hasCredibleFailures) noteUnable({ job, chunk, attempt })
  if (failureClass === 'app' && !chunk.appFailures.includes(worker)) chunk.appFailures = [...chunk.appFailures, worker]
  if (failureClass === 'node' && worker !== turn.state.self) {
    // count per operator, whose machines often share a defect
    const { operator = '' } = turn.state.workers.get(worker)?.offer ?? {}
    const who = operator === '' ? worker : `operator:${operator}`
    if (!chunk.nodeFailures.includes(who)) chunk.nodeFailures = [...chunk.nodeFailures, who]
    noteNodeFailure(turn, job, worker)
  }
}

/** Jitter in [0, 1): deterministic, but unpredictable without the job's seed. */
function jitter(job: Job, chunk: Chunk): number {
  const text = `backoff/${job.record.seed}/${chunk.index}/${chunk.epoch}`
  return createHash('sha256').update(text).digest().readUInt32BE() / 2 ** 32
}

/**
 * Failure limit of a chunk. Each extra result offsets one failure: a large dispute has so many draws that a
 * coalition's failures would end the chunk before its forger is penalized.
 */
function maxAttempts(job: Job, chunk: Chunk): number {
  const { retries } = job.record.spec.config
  const replicas = plannedReplicas(job)
  return replicas + 2 + retries * replicas + Math.max(0, revealedAttempts(chunk).length - 1)
}
