import type { Reason } from '../../../model/reasons.ts'
import { attemptsIn, countedValue, hostOf, revealedAttempts } from '../../attempt.ts'
import { isAdaptive } from '../policy.ts'
import { presentOrPaused } from './check-draws.ts'
import { isComparable, withoutOpen, workerClass } from '../comparability.ts'
import { presentWorkers } from './credit.ts'
import { mayRun } from '../../scheduling/eligibility.ts'
import { COALITION } from './hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { type Chunk, type AttemptContext, type Job, survivesFailure } from '../../job-state.ts'
import { type CoordinatorState, RECONNECT_GRACE_MS, type WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { attemptPolicy } from '../attempt-policy.ts'

// If honest hosts fail on a chunk or lack the capacity, nothing contradicts a forged result. So these hosts count
// against its results; otherwise the draw would repeat until it selects an accomplice.

/** Maximum hosts recorded per chunk. Later ones must not evict the first. */
const MAX_UNABLE_HOSTS = 256

/** A worker failed on a chunk or declined it, and does not get it again. */
export function noteUnable({ job, chunk, attempt }: AttemptContext): void {
  const { unable = [] } = chunk
  const host = hostOf(attempt)
  if (!isAdaptive(job) || unable.length >= MAX_UNABLE_HOSTS || unable.some(other => other.host === host)) return
  chunk.unable = [...unable, { host, wasCheck: attempt.isCheck === true }]
}

/**
 * Records a run without a result, even if the chunk was not the cause. An attacker can predict such failures, or
 * induce them by saturating the verifier's link, disk or kernel memory during its audits.
 */
export function noteMissed({ job, chunk, attempt }: AttemptContext, { code }: Reason): void {
  const { missed = [] } = chunk
  const [host, wasCheck] = [hostOf(attempt), attempt.isCheck === true]
  // unpaid workers are awaited instead; see credit.ts
  const waitsForPay = attempt.state === 'DECLINED' && code === 'CREDIT_LIMIT'
  // a failure also excludes the host from later draws; app failures on trusted workers are counted separately
  const counts =
    attempt.state === 'FAILED'
      ? !attemptPolicy(attempt).hasCredibleFailures || attempt.retryAtMs !== undefined
      : wasCheck
  if (!isAdaptive(job) || waitsForPay || !counts) return
  if (missed.length >= MAX_UNABLE_HOSTS || missed.some(other => other.host === host && other.wasCheck)) return
  chunk.missed = [...missed.filter(other => other.host !== host), { host, wasCheck }]
}

/** A view of the chunk in which hosts that missed it, and delivered nothing since, count as unable. */
export function withMissed(chunk: Chunk): Chunk {
  const { unable = [], missed } = chunk
  if (missed === undefined) return chunk
  const known = new Set([...unable.map(({ host }) => host), ...revealedAttempts(chunk).map(hostOf)])
  return { ...chunk, unable: [...unable, ...missed.filter(({ host }) => !known.has(host))] }
}

/** How many hosts were drawn to check the chunk, and could not run it. */
export function failedChecks({ unable = [] }: Chunk): number {
  return unable.filter(({ wasCheck }) => wasCheck).length
}

export function referenceFailures({ self }: CoordinatorState, chunk: Chunk): number {
  return attemptsIn(chunk, 'FAILED').filter(({ worker }) => worker === self).length
}

/** Checks cancelled by a trusted worker's failure. */
const CHECKS_OF_TRUSTED = 3

/**
 * Checks cancelled until more hosts agree than can collude: one per failed check, or all if the unable hosts must
 * include an honest one.
 */
export function cancelledChecks(state: CoordinatorState, job: Job, chunk: Chunk, value: string): number {
  const { unable = [], failedAtTrusted = false } = chunk
  if (unable.length === 0 && !failedAtTrusted) return 0
  const colluders = maxColluders(state, job, chunk)
  if (revealedAttempts(chunk).filter(voter => countedValue(voter) === value).length > colluders) return 0
  return unable.length > colluders ? Infinity : failedChecks(chunk) + (failedAtTrusted ? CHECKS_OF_TRUSTED : 0)
}

/** True if so many hosts cannot run the chunk that the rest might all collude. */
export function areMostUnable(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const hosts = hostsFor(state, job, chunk)
  const unable = chunk.unable?.filter(({ host }) => hosts.has(host)).length ?? 0
  return unable > 0 && hosts.size - unable <= maxColluders(state, job, chunk)
}

/**
 * True while the failing hosts might all collude and another could run the chunk. False once the job is lost, or every
 * chunk of a broken app would run on a third of the hosts.
 */
export function mayBeSabotage({ state, now }: Turn, job: Job, chunk: Chunk): boolean {
  if (job.record.failed > 0 && !survivesFailure(job.record)) return false
  if (now < hostsBackAt(state, job)) return true
  const attempts = attemptsIn(chunk, 'FAILED')
  // a retryable failure says nothing about the chunk
  const failed = new Set(attempts.filter(({ retryAtMs }) => retryAtMs === undefined).map(hostOf))
  const others = presentOrPaused(state, job)
  // failing hosts may have left to shrink the count
  const hosts = new Set([...others, ...revealedAttempts(chunk), ...attempts].map(hostOf))
  if (failed.size > Math.max(COALITION * hosts.size, maxColluders(state, job, chunk))) return false
  // they can claim an otherwise empty numeric class, so consider a restart in another
  const reset = withoutOpen(chunk)
  const mayTake = (worker: WorkerView): boolean =>
    mayRun(job, isComparable(chunk, workerClass(job, worker)) ? chunk : reset, worker, Infinity)
  return hostsAreMissing(job) || others.some(mayTake)
}

/** End of the grace period after an outage. Attackers reconnect first, and not every job tracks its host count. */
export function hostsBackAt({ responsiveSince }: CoordinatorState, { record }: Job): number {
  return record.createdAt < responsiveSince ? responsiveSince + RECONNECT_GRACE_MS : -Infinity
}

/** A coalition wins this many consecutive draws less than 1 % of the time. */
const ENOUGH_FAILED = 4

/** True where more checks failed than there are results, and too many to be those of a coalition. */
export function isRefuted(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const failed = failedChecks(chunk)
  return (
    failed > revealedAttempts(chunk).length && (failed >= ENOUGH_FAILED || failed > maxColluders(state, job, chunk))
  )
}

/** Uses the peak host count, since attackers reconnect first after an outage. */
export function maxColluders(state: CoordinatorState, job: Job, chunk: Chunk): number {
  return COALITION * Math.max(hostsFor(state, job, chunk).size, job.record.mostHosts ?? 0)
}

function hostsFor(state: CoordinatorState, job: Job, chunk: Chunk): ReadonlySet<string> {
  return new Set([...presentWorkers(state, job), ...revealedAttempts(chunk)].map(hostOf))
}
