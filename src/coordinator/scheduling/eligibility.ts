import { MAX_COVERS } from '../../billing/ledger/payment-receipt.ts'
import { mismatches } from '../../market/pricing.ts'
import { secretsOf } from '../../model/block.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { attemptIsOpen } from '../../model/states.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { circuitOf, circuitReopensAt, isBanned } from '../../verification/rules/worker-reputation.ts'
import { type Attempt, isOfHost, isPaid, openAttempts } from '../attempt.ts'
import { noRoomForChannel } from '../../billing/coordinator/channel-room.ts'
import { behindReason } from '../../billing/coordinator/takeover.ts'
import type { Chunk, Expiries, Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { hasResultChecker } from '../../verification/pipeline/checker-verdicts.ts'
import { comparesByClass, fitsClassOf, provedNondeterministic } from './comparability.ts'
import { longestVouchedMs, p90Ms, paceOf } from './estimates.ts'
import { noLeaseLeft } from './leases-in-vain.ts'
import {
  accuserIn,
  canRunReference,
  decidesAlone,
  isProven,
  passesFor,
  reputationLevelOf,
  reputationOf
} from './trust.ts'

export const DISMISSAL = reason(
  'DISMISSED',
  'the operator gives it no more work: "nightshift node dismiss PEER --remove" takes that back'
)

export const FULL = reason(
  'COORDINATOR_FULL',
  'the disk of the coordinator has no room for results: free some space there, and it goes on by itself'
)

export const UNVERIFIABLE = reason(
  'NOT_DETERMINISTIC',
  'the app gave different results in two runs on the coordinator, so results of workers cannot be verified'
)

/** Why this coordinator gives out no work at all; undefined when it does. */
export function whyClosed(state: CoordinatorState): Reason | undefined {
  return behindReason(state) ?? (state.isFull === true ? FULL : undefined)
}

/** Why this worker gets no chunk of this job; empty when it may bid. */
export function obstacles(state: CoordinatorState, job: Job, worker: WorkerView, now: number): readonly Reason[] {
  const closed = whyClosed(state)
  if (closed !== undefined) return [closed]
  if (state.dismissed.has(worker.peer)) return [DISMISSAL]
  // who says that it waits for its pay counts among the hosts of the job, which one that it is not for must not
  const ownWord = (why: Reason): Reason => trustObstacle(state, job, worker.peer, now) ?? why
  if (worker.rejection !== undefined) return [ownWord(worker.rejection)]
  if (worker.offer === undefined) return [reason('NO_ANSWER', 'has not sent an offer yet')]
  // each payment writes down again all that is in no receipt yet
  if ((state.channels.get(worker.peer)?.owed.length ?? 0) >= MAX_COVERS)
    return [reason('NO_ANSWER', 'has not acknowledged its receipts')]
  if (worker.offer.suspended !== undefined) return [ownWord(worker.offer.suspended)]
  if (worker.offer.slotsTotal < 1) return [reason('BUSY', 'offers no slot')]
  if (worker.draining) return [reason('DRAINING', 'takes no new work: it is shutting down')]
  if (worker.offer.validUntil < now) return [reason('OFFER_EXPIRED', 'its offer was not renewed')]
  const reputation = reputationOf(state, worker.peer)
  if (isBanned(reputation, now, accuserIn(state, job))) {
    const wrong = Math.max(reputation.strikes.length, reputation.struckBy?.times ?? 0)
    return [reason('BANNED', `banned here: ${wrong} wrong results`)]
  }
  if (circuitOf(reputation, now) === 'open') {
    const seconds = Math.ceil((circuitReopensAt(reputation) - now) / 1000)
    return [
      reason(
        'CIRCUIT_OPEN',
        `its node failed on ${reputation.failedJobs.length} different jobs in a row: it is tried again in ${seconds} s`
      )
    ]
  }
  if (job.needs.platform === 'host' && !state.ownMachines.has(worker.peer))
    return [
      reason(
        'NOT_OWN_MACHINE',
        'the app calls programs of the machine itself, which only your own machines run: ' +
          '"nightshift up" puts this one to work, "nightshift join CODE" another'
      )
    ]
  const paused =
    pausedBecause(job, worker.peer, now) ?? noLeaseLeft(state, job, worker, now) ?? noRoomForChannel(state, worker, now)
  if (paused !== undefined) return [paused]
  const untrusted = trustObstacle(state, job, worker.peer, now)
  if (untrusted !== undefined) return [untrusted]
  const why = [...mismatches(job.needs, worker.offer), ...freeTimeObstacle(state, job, worker, now)]
  if (comparesByClass(job) && worker.offer.numericClass === '') {
    why.push(
      reason(
        'NUMERIC_CLASS_DIFFERS',
        'results of the app compare only within one numeric class, and this machine does not say which is its own'
      )
    )
  }
  return why
}

/** Why the job's level of trust leaves this worker out. */
function trustObstacle(state: CoordinatorState, job: Job, worker: string, now: number): Reason | undefined {
  if (state.config.ownOnly === true && !state.ownMachines.has(worker))
    return reason(
      'NOT_TRUSTED',
      "this coordinator works with its owner's machines only, and this one has not joined them, or was taken out: " +
        '"nightshift join --new" prints a code to join with'
    )
  if (provedNondeterministic(job) && !decidesAlone(state, job, worker, now)) return UNVERIFIABLE
  const isTrusted = reputationLevelOf(state, job, worker, now) === 'trusted'
  if (job.record.spec.app.manifest.determinism === 'none' && !isTrusted) {
    return reason(
      'NOT_TRUSTED',
      'results of the app differ each time (determinism "none"), so that strangers cannot be checked: ' +
        'name workers with "coordinator --trust <peer>"'
    )
  }
  if (!isTrusted && lacksResultChecker(state, job))
    return reason(
      'NOT_TRUSTED',
      'the app checks results with a script of its own, and this coordinator lacks what the app asks for, such as a ' +
        'GPU or the internet: name workers with "coordinator --trust <peer>"'
    )
  if (secretsOf(job.record.spec.app).length > 0 && !isTrusted)
    return reason('NOT_TRUSTED', 'the app is given secrets, which only trusted workers may read')
  switch (job.record.spec.config.trust) {
    case 'local':
      return reason('NOT_TRUSTED', 'the job runs on its coordinator alone (--trust local)')
    case 'private':
      return isTrusted
        ? undefined
        : reason(
            'NOT_TRUSTED',
            'the job goes to trusted workers only (--trust private): name them with "coordinator --trust <peer>"'
          )
    case 'verified':
      return isProven(state, job, worker, now)
        ? undefined
        : reason(
            'NOT_ESTABLISHED',
            `the job goes to proven workers only (--trust verified): ${passesFor(state, job, worker, now)} ` +
              `of ${job.policy.establishedAfter} results for this app were verified so far`
          )
    default:
      return undefined
  }
}

/**
 * True where a wrong result would wait for good to be checked, and its worker would never be caught. Without the
 * platform such a job is not accepted at all.
 */
function lacksResultChecker(state: CoordinatorState, job: Job): boolean {
  const { app, config } = job.record.spec
  const isBelieved = app.manifest.determinism === 'fuzzy' && config.replicas === 1
  if (!hasResultChecker(job) || isBelieved) return false
  return state.config.platforms.includes(job.needs.platform) && !canRunReference(state, job)
}

/**
 * A machine needs no more free time than so many chunks take. A stranger can sleep on one, and the app of a member make
 * machines look slow: those that are left out for it get no chunk with which to put that right.
 */
const MOST_CHUNK_TIMES = 10

/** A machine whose owner takes it back before nine of ten chunks would be done there. */
function freeTimeObstacle(state: CoordinatorState, job: Job, worker: WorkerView, now: number): readonly Reason[] {
  const until = worker.offer?.freeUntil
  if (until === undefined) return []
  const needed = Math.min(p90Ms(job) * paceOf(state, job, worker), MOST_CHUNK_TIMES * longestVouchedMs(state, job, now))
  if (until - now >= needed) return []
  const seconds = (ms: number): string => `${Math.round(ms / 100) / 10} s`
  return [
    reason(
      'FREE_TIME_TOO_SHORT',
      `its machine is free for ${seconds(Math.max(0, until - now))} more, ` +
        `nine of ten chunks take up to ${seconds(needed)} there`
    )
  ]
}

/**
 * True when this worker may be leased this chunk now. It did not have it before, no other of its host has it or failed
 * on it, its result would compare with those there are, and neither has to wait after a failure.
 */
export function mayRun(job: Job, chunk: Chunk, worker: WorkerView, now: number): boolean {
  const { peer, network } = worker
  return (
    (chunk.retryAtMs ?? 0) <= now &&
    !chunk.excluded.includes(peer) &&
    fitsClassOf(job, chunk, worker) &&
    !chunk.attempts.some(
      attempt =>
        (attempt.worker === peer || (isOfHost(attempt, network) && countsForHost(attempt))) && blocks(attempt, now)
    )
  )
}

/** With many keys one host could say many times that the app fails, have all results of a chunk, or be paid twice. */
function countsForHost(attempt: Attempt): boolean {
  return attemptIsOpen(attempt.state) || attempt.state === 'FAILED' || isPaid(attempt)
}

/** True while this attempt keeps its own worker from having the chunk again. */
function blocks(attempt: Attempt, now: number): boolean {
  if ('retryAtMs' in attempt && attempt.retryAtMs !== undefined) return attempt.retryAtMs > now
  return attempt.state !== 'EXPIRED' && attempt.state !== 'DECLINED' && attempt.state !== 'RECALLED'
}

/** Workers that have an award of the job. */
export function awardedWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return [...job.awards.keys()].map(peer => state.workers.get(peer)).filter(worker => worker !== undefined)
}

/**
 * These, and those that are asked for a new bid just now. The awards of many end together, and for a moment a coalition
 * would be alone.
 */
export function participants(state: CoordinatorState, job: Job): readonly WorkerView[] {
  const { round } = job
  if (round === undefined) return awardedWorkers(state, job)
  const peers = new Set([...job.awards.keys(), ...round.waiting, ...round.bids.keys()])
  return [...peers].map(peer => state.workers.get(peer)).filter(worker => worker !== undefined)
}

/** True when a connected worker with an award may take this chunk, now or later. */
export function canBeTaken(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return awardedWorkers(state, job).some(worker => worker.connected && mayRun(job, chunk, worker, Infinity))
}

/** How many more attempts a chunk needs out, beyond those open. One trusted attempt, or one to come, is enough. */
export function attemptsWanted(chunk: Chunk): number {
  if ((chunk.state !== 'PENDING' && chunk.state !== 'ACTIVE') || chunk.audit === 'trusted') return 0
  const open = openAttempts(chunk)
  if (open.some(attempt => attempt.trusted)) return 0
  return Math.max(0, chunk.quorum - open.length)
}

/** After so many expiries in a row a worker gets nothing of the job for a while. */
const MOST_IN_A_ROW = 3
/** The pause after that expiry and those that follow. */
const PAUSE: Backoff = { firstMs: 60_000, mostMs: 3_600_000 }

/**
 * A lease ended without a word of its worker, or the worker came back without it. Leases that end so in one turn count
 * as one expiry: a worker that loses its connection, or is restarted, loses all.
 */
export function noteExpiry(turn: Turn, job: Job, worker: string, pauses = PAUSE): void {
  const before = job.expiries.get(worker)
  if (before?.lastAt === turn.now) return
  const inARow = (before?.inARow ?? 0) + 1
  const pause = inARow < MOST_IN_A_ROW ? 0 : backoff(pauses, inARow - MOST_IN_A_ROW + 1, 0.5)
  job.expiries.set(worker, { inARow, lastAt: turn.now, until: turn.now + pause })
  if (pause > 0) job.awards.delete(worker)
}

/** The pause of a worker that gave leases back: it may be busy with the work of others. */
const SHORT_PAUSE: Backoff = { firstMs: 30_000, mostMs: 30_000 }
/** Leases that are given back within this time count as one. */
const TOGETHER_MS = 1000

/** A worker gave a lease back. To take leases and give them back costs a stranger nothing, and fills the journal. */
export function noteReturn(turn: Turn, job: Job, worker: string): void {
  if (turn.now - (job.expiries.get(worker)?.lastAt ?? -Infinity) >= TOGETHER_MS)
    noteExpiry(turn, job, worker, SHORT_PAUSE)
}

/** Why a worker gets nothing of the job for now; undefined when it may. */
function pausedBecause({ expiries }: Job, worker: string, now: number): Reason | undefined {
  const found = expiries.get(worker)
  if (!isOnTrial(found) || found.until <= now) return undefined
  return reason(
    'LEASES_EXPIRED',
    `it took ${found.inARow} leases of this job in a row and came to no result: ` +
      `it may have one again in ${Math.ceil((found.until - now) / 1000)} s`
  )
}

/** Until it comes to a result, a worker that was paused gets one lease at a time. */
export function isOnTrial(expiries: Expiries | undefined): expiries is Expiries {
  return expiries !== undefined && expiries.inARow >= MOST_IN_A_ROW
}
