import { REOPEN_MS } from '../../market/auction.ts'
import { MAX_REPORTED_JOBS } from '../../model/job-progress.ts'
import { OWNER_CODES, type Reason, reason, type ReasonCode } from '../../model/reasons.ts'
import { attemptIsLive } from '../../model/states.ts'
import { type AttemptId, attemptKey, parseAttempt } from '../../model/task.ts'
import type { Heartbeat, HeartbeatAck, Resume } from '../../protocol/control.ts'
import { type Attempt, transitionAttempt, type CommittedAttempt, type RunningAttempt } from '../attempt.ts'
import { resumeStateFor } from '../billing/takeover.ts'
import { chunksAt, type AttemptContext, idOf, type Job } from '../job-state.ts'
import { DISMISSED } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { onResultsStored, reviewChunk } from '../verification/pipeline/apply.ts'
import { failExhaustedChunk } from '../verification/pipeline/failures.ts'
import { recallUndecided } from '../verification/pipeline/strikes.ts'
import { noteUnable } from '../verification/collusion/unable-hosts.ts'
import { endAwards } from '../workers.ts'
import { endAttempt, exclude, findAttempt, noteNodeFailure } from './attempts.ts'
import { recordExclusionReason } from './explanations.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'
import { DISMISSAL } from './filters.ts'
import { recordLeaseExpiry, recordLeaseDecline } from './lease-backoff.ts'
import { isLargePool } from './pool-scans.ts'
import { workerPolicy } from '../worker-policy.ts'
import { isAuthoritative } from '../verification/attempt-policy.ts'
import { askForReveals, reviewHeldCommitments } from '../verification/pipeline/reveal-requests.ts'
import { excuseAbsence, isAbsent, lastSeenAt, mayStayOvernight, patienceMs } from './absence.ts'
import { adopt, findLapsed } from './adoption.ts'
import { estimatedMs } from './estimates.ts'
import { hasFreshChunk, isAtParallelLimit, measuredRuns } from './work-left.ts'
import { downloadBytes, specOfRevision } from './task.ts'
import { giveUpIfFatal, noteLostMachine } from './lost-machines.ts'
import type { CoordinatorEvent } from '../events.ts'

/** A worker is absent after this long without a heartbeat; see absence.ts. */
export const LEASE_TTL_MS = 10_000
/** Added for connected own workers in a large pool: load delays many heartbeats at once, and reruns would add to it. */
const OVERLOAD_GRACE_MS = 20_000
/** With that grace they can report less often. Heartbeats are most of the traffic of a large pool. */
const LARGE_POOL_HEARTBEAT_MS = 7000

/** Whether an absent worker has been awaited long enough. */
function hasLapsed(turn: Turn, found: AttemptContext): boolean {
  const { state, now } = turn
  const { job, attempt } = found
  const isOverloaded =
    attempt.own === true && isLargePool(state) && state.workers.get(attempt.worker)?.connected === true
  if (now < attempt.expiresAt + (isOverloaded ? OVERLOAD_GRACE_MS : 0)) return false
  const usualMs = measuredRuns(job)?.value ?? estimatedMs(job)
  const hasOtherWork = hasFreshChunk(job) && !isAtParallelLimit(job)
  return now - lastSeenAt(state, attempt) >= patienceMs(turn, found, { usualMs, hasOtherWork })
}

export function onLeaseAck(turn: Turn, worker: string, id: AttemptId | undefined): void {
  const found = findAttempt(turn.state, worker, id)
  if (found?.attempt.state !== 'LEASED') return
  transitionAttempt<RunningAttempt>(found.attempt, idOf(found), { state: 'RUNNING' })
  found.attempt.expiresAt = turn.now + turn.state.config.leaseTtlMs
}

/** Decline reasons unrelated to the chunk. The worker may lease it after bidding again. */
const TRANSIENT_DECLINES: readonly ReasonCode[] = [
  'DRAINING',
  'BUSY',
  'DISK_FULL',
  'CREDIT_LIMIT',
  'COORDINATOR_UNFAIR',
  'COORDINATOR_BEHIND',
  'NOT_AGREED',
  ...OWNER_CODES
]

export function onDecline(turn: Turn, worker: string, id: AttemptId | undefined, why: Reason): void {
  const found = findAttempt(turn.state, worker, id)
  if (found === undefined || !attemptIsLive(found.attempt.state)) return
  const { job, chunk } = found
  if (TRANSIENT_DECLINES.includes(why.code)) {
    if (workerPolicy(turn.state, worker).backsOffOnDecline) recordLeaseDecline(turn, job, worker)
    job.live.awards.delete(worker)
    // it still counts as a potential verifier
    if (why.code === 'CREDIT_LIMIT') recordExclusionReason(turn.state, job, worker, [why])
    // bound the delay, or all other bids would expire and leave the job to colluders
    job.nextRoundAt = Math.max(job.nextRoundAt, Math.min(turn.now, job.askedAt + REOPEN_MS) + REOPEN_MS)
  } else {
    exclude(chunk, worker)
    noteUnable(found)
  }
  endAttempt(turn, found, 'DECLINED', why)
}

/** Renews the worker's live leases and replies with those to drop. */
export function onHeartbeat(turn: Turn, worker: string, heartbeat: Heartbeat): void {
  const { known, adopted, unknown } = renewLeases(turn, worker, heartbeat, false)
  for (const { job, chunk } of adopted) askForReveals(turn, job, chunk)
  const { state } = turn
  const pace = isLargePool(state) && state.ownMachines.has(worker) ? { intervalMs: LARGE_POOL_HEARTBEAT_MS } : {}
  const { sentAtMs } = heartbeat
  turn.send(worker, {
    heartbeatAck: { unknown, ttlMs: state.config.leaseTtlMs, sentAtMs, ...pace, ...progressOf(known) }
  })
}

/** A worker learns only of the jobs in which it holds a lease. */
function progressOf(leases: readonly AttemptContext[]): Pick<HeartbeatAck, 'progress'> {
  if (leases.length === 0) return {}
  const records = [...new Set(leases.map(({ job }) => job.record))].slice(0, MAX_REPORTED_JOBS)
  const jobs = records.map(({ id, verified, chunkCount }) => ({ jobId: id, done: verified, total: chunkCount }))
  return { progress: { jobs } }
}

/**
 * Reconciles live attempts after a reconnect. Those that the worker lost are requeued without waiting for expiry.
 * @returns surviving committed attempts, whose reveals must be requested again
 */
export function onResume(turn: Turn, worker: string, resume: Resume): readonly AttemptContext<CommittedAttempt>[] {
  const { known, adopted, unknown } = renewLeases(turn, worker, resume, true)
  known.push(...adopted)
  const kept = new Set(known.map(found => attemptKey(idOf(found))))
  for (const key of [...(turn.state.workers.get(worker)?.inFlight ?? [])]) {
    if (kept.has(key)) continue
    const found = findAttempt(turn.state, worker, parseAttempt(key))
    if (found === undefined || !attemptIsLive(found.attempt.state)) continue
    // back off, or a worker that loses every lease would keep getting the same chunks
    recordLeaseExpiry(turn, found.job, worker)
    noteLostMachine(turn, found)
    endAttempt(turn, found, 'EXPIRED', reason('LEASE_LOST', 'the worker came back without this attempt'))
    giveUpIfFatal(turn, found.job, found.chunk)
  }
  turn.send(worker, { resumeReply: { ...resumeStateFor(turn.state, worker), drop: unknown } })
  return known.filter((found): found is AttemptContext<CommittedAttempt> => found.attempt.state === 'COMMITTED')
}

/** Renews or adopts the attempts that a worker lists, except paused ones. */
function renewLeases(turn: Turn, worker: string, { live, paused }: Heartbeat | Resume, isResume: boolean) {
  const known: AttemptContext[] = []
  const adopted: AttemptContext[] = []
  const unknown: AttemptId[] = []
  const pausedKeys = new Set(paused?.attempts.map(attemptKey))
  for (const id of live) {
    const open = findAttempt(turn.state, worker, id)
    const lapsed = open === undefined ? findLapsed(turn.state, worker, id) : undefined
    const found = open ?? lapsed
    if (found === undefined) unknown.push(id)
    else if (pausedKeys.size > 0 && pausedKeys.has(attemptKey(id)) && found.attempt.commitment === undefined) {
      found.attempt.pausedAt = turn.now
      if (open !== undefined) known.push(open)
    } else if (open !== undefined) {
      renew(turn, open, isResume)
      known.push(open)
    } else {
      // a result without a commitment must be sent again, which only a reconnection brings about
      const revived = isResume || found.attempt.commitment?.hash !== '' ? adopt(turn, worker, id) : undefined
      if (revived === undefined) unknown.push(id)
      else adopted.push(revived)
    }
  }
  return { known, adopted, unknown }
}

/** @param wasOffline then even a gap shorter than the lease's term is an absence */
function renew(turn: Turn, found: AttemptContext, wasOffline: boolean): void {
  const { state, now } = turn
  const { job, chunk, attempt } = found
  if (attempt.state === 'LEASED') transitionAttempt<RunningAttempt>(attempt, idOf(found), { state: 'RUNNING' })
  const wasAbsent = isAbsent(attempt, now)
  if (attemptIsLive(attempt.state) && (wasAbsent || wasOffline || attempt.pausedAt !== undefined)) {
    excuseAbsence(found, now - lastSeenAt(state, attempt))
    if (wasAbsent) turn.saveChunk(job, chunk)
  }
  if (attempt.pausedAt !== undefined) delete attempt.pausedAt
  attempt.expiresAt = now + state.config.leaseTtlMs
}

/** Extends deadlines after the coordinator was suspended or overloaded and could not receive heartbeats. */
export function extendLeaseDeadlines(job: Job, ms: number): void {
  for (const { attempts } of chunksAt(job, job.active))
    for (const attempt of attempts) {
      if (!attemptIsLive(attempt.state)) continue
      attempt.expiresAt += ms
      if (attempt.state !== 'COMMITTED' || attempt.reveal.askedAt === undefined) continue
      attempt.reveal.askedAt += ms
      if (attempt.reveal.since !== undefined) attempt.reveal.since += ms
    }
}

/** Stops or resumes scheduling on a worker. Its leases drain, or are recalled if `immediately`. */
export function dismiss(turn: Turn, { peer, isDismissed, immediately = false }: Dismissal): void {
  const { state, now } = turn
  if (isDismissed) state.dismissed.add(peer)
  else state.dismissed.delete(peer)
  turn.write(isDismissed ? DISMISSED.put(peer, { since: now }) : DISMISSED.delete(peer))
  endAwards(state, peer)
  if (isDismissed && immediately) recallLeases(turn, peer, DISMISSAL)
}

export function recallLeases(turn: Turn, peer: string, why: Reason): void {
  for (const key of [...(turn.state.workers.get(peer)?.inFlight ?? [])]) {
    const found = findAttempt(turn.state, peer, parseAttempt(key))
    if (found !== undefined && attemptIsLive(found.attempt.state)) endAttempt(turn, found, 'RECALLED', why)
  }
}

/**
 * Recalls the attempts of workers that lost trust, as their results would still be accepted unverified. Includes
 * committed attempts, which take no slot and so can be hoarded: a late reveal would overturn a decided chunk, and a
 * comparator would wait for a revealed result's files.
 */
export function recallOnTrustLoss(turn: Turn, isLost: (attempt: Attempt, job: Job) => boolean): void {
  const why = reason('NOT_TRUSTED', 'it is no longer an own or trusted worker')
  for (const job of turn.state.unfinishedJobs)
    for (const chunk of chunksAt(job, [...job.active, ...job.late])) {
      const lost = chunk.attempts.filter(attempt => isLost(attempt, job))
      const wasRevealed = lost.some(({ state }) => state === 'REVEALED')
      recallUndecided(turn, job, [chunk], attempt => lost.includes(attempt), why)
      // a trusted worker's files never time out, so it could stall the job for a day and then have wrong results
      // accepted
      const unavailableAt = lost.filter(({ state }) => state === 'VERIFIED').map(({ worker }) => worker)
      if (wasRevealed && unavailableAt.length === 0) reviewChunk(turn, job, chunk)
      if (unavailableAt.length === 0) continue
      const about = { jobId: job.record.id, chunk: chunk.index, value: chunk.value ?? '' }
      onResultsStored(turn, job, { kind: 'results-stored', ...about, stored: false, unavailableAt })
    }
}

/**
 * Recalls workers removed from the allowlist since the last start. With replicas none decides alone, but each counts
 * as a host.
 */
export function recallDelistedWorkers(turn: Turn): void {
  const { state } = turn
  recallOnTrustLoss(turn, ({ worker, trusted, own }, { record }) => {
    const wasAllowlisted = trusted || own === true || record.spec.config.trust === 'private'
    return wasAllowlisted && worker !== state.self && !isOwnOrAllowlisted(state, worker)
  })
}

type Dismissal = Omit<Extract<CoordinatorEvent, { kind: 'dismiss' }>, 'kind'>

/** Lets the attempts of long-absent workers lapse, and expires those that have outrun their timeout. */
export function expireAttempts(turn: Turn, job: Job): void {
  for (const chunk of chunksAt(job, job.active)) {
    for (const attempt of chunk.attempts) {
      if (!attemptIsLive(attempt.state) || attempt.worker === turn.state.self) continue
      const found = { job, chunk, attempt }
      const lapses = isAbsent(attempt, turn.now)
      const hasTimedOut = isOverdue(turn, job, attempt) && !(lapses && mayStayOvernight(found))
      if (!hasTimedOut && !hasLapsed(turn, found)) continue
      if (chunk.state === 'FAILED') break
      if (!lapses) {
        // its sandbox should have killed the task by now; leasing it again would let it hold the chunk indefinitely
        exclude(chunk, attempt.worker)
        noteNodeFailure(turn, job, attempt.worker)
      }
      // a finished run is no lease without a result, and one absence counts once
      const isCounted = (job.live.expiries.get(attempt.worker)?.lastAt ?? -Infinity) > lastSeenAt(turn.state, attempt)
      if (!lapses || (attempt.state !== 'COMMITTED' && !isCounted)) recordLeaseExpiry(turn, job, attempt.worker)
      // require a new bid: a dead connection looks alive for a while, and further leases would expire too
      job.live.awards.delete(attempt.worker)
      if (lapses) noteLostMachine(turn, found)
      endAttempt(turn, found, 'EXPIRED', expiryReason(turn, attempt), { lapses })
      giveUpIfFatal(turn, job, chunk)
      failExhaustedChunk(turn, job, chunk, 'LEASE_EXPIRED')
    }
    reviewHeldCommitments(turn, job, chunk)
  }
}

function expiryReason({ state, now }: Turn, attempt: Attempt): Reason {
  if (!isAbsent(attempt, now)) return reason('LEASE_EXPIRED', 'it ran past its timeout')
  const seconds = ((now - lastSeenAt(state, attempt)) / 1000).toFixed(1)
  return reason('LEASE_EXPIRED', `${attempt.pausedAt === undefined ? 'no heartbeat' : 'paused'} for ${seconds} s`)
}

/** 0.2 Mbit/s. A worker that only claims to fetch cannot hold a lease for longer than such a download takes. */
const SLOWEST_BYTES_PER_MS = 25
/** The time to unpack an image, and to read assets that are there already. */
const PREPARED_BYTES_PER_MS = 1000

/** Whether the task and those queued ahead must have hit their timeouts. Bounds renewal by heartbeats. */
function isOverdue({ state, now }: Turn, { record, live }: Job, attempt: Attempt): boolean {
  if (attempt.state === 'COMMITTED') return false
  const { image, assets } = downloadBytes(record.spec)
  const bytes = image + assets
  // messages sent during the coordinator's downtime have yet to arrive
  const timeoutMs = specOfRevision(record.spec, attempt.revision).config.taskTimeout * 1000
  const { leasedAt, awayMs = 0, lostMs = 0 } = attempt
  const repeatedMs = isAuthoritative(attempt) ? lostMs : Math.min(lostMs, timeoutMs)
  const fetchedAt = Math.min(live.fetchedAt?.get(attempt.worker) ?? 0, leasedAt + bytes / SLOWEST_BYTES_PER_MS)
  const since = Math.max(leasedAt + awayMs + repeatedMs, state.responsiveSince, fetchedAt)
  const lateMs = now - since - timeoutMs - 60_000 - bytes / PREPARED_BYTES_PER_MS
  if (lateMs <= 0 || attempt.ahead === 0) return lateMs > 0
  // the leases ahead may belong to other jobs
  const settings = [...state.unfinishedJobs].flatMap(({ record: { spec } }) => [spec.config, ...(spec.revisions ?? [])])
  const maxTimeout = Math.max(...settings.map(({ taskTimeout }) => taskTimeout))
  return lateMs > attempt.ahead * maxTimeout * 1000
}
