import type { Reason } from '../../model/reasons.ts'
import { attemptsIn, countedValue, hostOf, revealedAttempts } from '../../coordinator/attempt.ts'
import { isAdaptive } from '../policy.ts'
import { thereOrPaused } from './check-draws.ts'
import { isComparable, withoutOpen, workerClass } from '../comparability.ts'
import { workersThere } from './credit.ts'
import { mayRun } from '../../coordinator/scheduling/eligibility.ts'
import { COALITION } from './hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import type { Chunk, Found, Job } from '../../coordinator/job-state.ts'
import { type CoordinatorState, RETURN_MS, type WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'

// On a chunk that honest hosts fail on, or have no room for, no result can contradict a lie. So these hosts count
// against the results that it has. Else the lot would be drawn again until it falls on an accomplice.

/** Hosts that a chunk remembers, the first ones: later ones must not push them out. */
const MOST_UNABLE = 256

/** A worker failed on a chunk or declined it, and does not get it again. */
export function noteUnable({ job, chunk, attempt }: Found): void {
  const { unable = [] } = chunk
  const host = hostOf(attempt)
  if (!isAdaptive(job) || unable.length >= MOST_UNABLE || unable.some(other => other.host === host)) return
  chunk.unable = [...unable, { host, wasCheck: attempt.isCheck === true }]
}

/**
 * A run ended without a result. Where that says nothing of the chunk a liar can still foresee it, or bring it about as
 * a coordinator of that worker: it fills the line, the disk or the kernel's memory there while its audits are due.
 */
export function noteMissed({ job, chunk, attempt }: Found, { code }: Reason): void {
  const { missed = [] } = chunk
  const [host, wasCheck] = [hostOf(attempt), attempt.isCheck === true]
  // those that wait for their pay are waited for, see credit.ts
  const waitsForPay = attempt.state === 'DECLINED' && code === 'CREDIT_LIMIT'
  // a failure keeps a host out of later lots too; one of the app at a trusted machine counts apart
  const counts = attempt.state === 'FAILED' ? !attempt.trusted || attempt.retryAtMs !== undefined : wasCheck
  if (!isAdaptive(job) || waitsForPay || !counts) return
  if (missed.length >= MOST_UNABLE || missed.some(other => other.host === host && other.wasCheck)) return
  chunk.missed = [...missed.filter(other => other.host !== host), { host, wasCheck }]
}

/** The chunk, if those that have missed it and have no result since were unable too. */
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

/** How often the coordinator itself has failed on the chunk. */
export function failuresHere({ self }: CoordinatorState, chunk: Chunk): number {
  return attemptsIn(chunk, 'FAILED').filter(({ worker }) => worker === self).length
}

/** A trusted machine that fails counts as so many checks. */
const CHECKS_OF_TRUSTED = 3

/**
 * How many checks of a value do not count until more hosts agree than may cheat together: one for each that failed, and
 * all where an honest host is sure to be among those that cannot run the chunk.
 */
export function checksTakenAway(state: CoordinatorState, job: Job, chunk: Chunk, value: string): number {
  const { unable = [], failedAtTrusted = false } = chunk
  if (unable.length === 0 && !failedAtTrusted) return 0
  const liars = mostLiars(state, job, chunk)
  if (revealedAttempts(chunk).filter(voter => countedValue(voter) === value).length > liars) return 0
  return unable.length > liars ? Infinity : failedChecks(chunk) + (failedAtTrusted ? CHECKS_OF_TRUSTED : 0)
}

/** True where so many cannot run the chunk that the rest may all cheat together. */
export function areMostUnable(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const hosts = hostsFor(state, job, chunk)
  const unable = chunk.unable?.filter(({ host }) => hosts.has(host)).length ?? 0
  return unable > 0 && hosts.size - unable <= mostLiars(state, job, chunk)
}

/**
 * True while all hosts that failed on a chunk may cheat together, and another one could run it. Not in a job that is
 * lost already: else each chunk of a broken app would run on a third of the hosts.
 */
export function mayBeSabotage({ state, now }: Turn, job: Job, chunk: Chunk): boolean {
  if (job.record.failed > 0 && !job.record.spec.config.allowPartial) return false
  if (now < hostsBackAt(state, job)) return true
  const attempts = attemptsIn(chunk, 'FAILED')
  // one that may try again has said nothing of the chunk
  const failed = new Set(attempts.filter(({ retryAtMs }) => retryAtMs === undefined).map(hostOf))
  const others = thereOrPaused(state, job)
  // those that failed may have left, to make the hosts look few
  const hosts = new Set([...others, ...revealedAttempts(chunk), ...attempts].map(hostOf))
  if (failed.size > Math.max(COALITION * hosts.size, mostLiars(state, job, chunk))) return false
  // they can claim a numeric class in which nobody else is left, and the chunk can begin again in another
  const anew = withoutOpen(chunk)
  const mayTake = (worker: WorkerView): boolean =>
    mayRun(job, isComparable(chunk, workerClass(job, worker)) ? chunk : anew, worker, Infinity)
  return hostsAreMissing(job) || others.some(mayTake)
}

/** After a break the liars are back first, and not every job knows how many hosts it had. */
export function hostsBackAt({ heardSince }: CoordinatorState, { record }: Job): number {
  return record.createdAt < heardSince ? heardSince + RETURN_MS : -Infinity
}

/** The lot falls on a coalition so many times in a row in less than 1 % of its tries. */
const ENOUGH_FAILED = 4

/** True where more checks failed than there are results, and too many to be those of a coalition. */
export function isRefuted(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const failed = failedChecks(chunk)
  return failed > revealedAttempts(chunk).length && (failed >= ENOUGH_FAILED || failed > mostLiars(state, job, chunk))
}

/** After a break the liars are back first. */
function mostLiars(state: CoordinatorState, job: Job, chunk: Chunk): number {
  return COALITION * Math.max(hostsFor(state, job, chunk).size, job.record.mostHosts ?? 0)
}

function hostsFor(state: CoordinatorState, job: Job, chunk: Chunk): ReadonlySet<string> {
  return new Set([...workersThere(state, job), ...revealedAttempts(chunk)].map(hostOf))
}
