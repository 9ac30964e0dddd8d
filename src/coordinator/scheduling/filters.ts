import { channelQuotaReason } from '../billing/channel-quota.ts'
import { behindReason } from '../billing/takeover.ts'
import { MAX_COVERS } from '../../ledger/payment-receipt.ts'
import { mismatches } from '../../market/pricing.ts'
import { reason, type Reason } from '../../model/reasons.ts'
import { trustObstacle } from '../verification/admission.ts'
import { comparesByClass } from '../verification/comparability.ts'
import { circuitOf, circuitReopensAt, isBanned } from '../../verification/worker-reputation.ts'
import { accuserIn, distrustOf, reputationOf } from '../verification/trust.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { maxVouchedMs, p90Ms, paceOf } from './estimates.ts'
import { leaseBackoffReason } from './lease-backoff.ts'
import { lifetimeObstacle } from './lifetime.ts'
import { leaseQuotaObstacle } from './lease-quota.ts'
import { workerPolicy } from '../worker-policy.ts'
import { exclusionFrom } from '../verification/restrictions.ts'
import { awaitedFault } from '../passing-faults.ts'

/** A worker that is considered for a job. */
export interface PlacementCandidate {
  readonly state: CoordinatorState
  readonly job: Job
  readonly worker: WorkerView
  readonly now: number
}

/** Returns the reasons to exclude a candidate, or none if it passes. placement.ts sets the order of the filters. */
export type WorkerFilter = (candidate: PlacementCandidate) => readonly Reason[]

const PASS: readonly Reason[] = []

function rejectIf(why: Reason | undefined): readonly Reason[] {
  return why === undefined ? PASS : [why]
}

export const DISMISSAL = reason(
  'DISMISSED',
  'dismissed by the operator; undo with "nightshift node dismiss PEER --remove"'
)

export const COORDINATOR_DISK_FULL = reason(
  'COORDINATOR_FULL',
  'the coordinator has no disk space for results: free some space, and the job resumes automatically'
)

/** Why the coordinator leases nothing at all, if so. */
export function whyClosed(state: CoordinatorState): Reason | undefined {
  return behindReason(state) ?? (state.isFull === true ? COORDINATOR_DISK_FULL : undefined)
}

export const coordinatorOpen: WorkerFilter = ({ state, job }) => rejectIf(whyClosed(state) ?? awaitedFault(state, job))

export const notDismissed: WorkerFilter = ({ state, worker }) => (state.dismissed.has(worker.peer) ? [DISMISSAL] : PASS)

export const workerAvailable: WorkerFilter = ({ state, job, worker, now }) => {
  // trust comes first: a worker that claims to await payment counts as a host of the job, which an ineligible one must
  // not
  const selfReported = (why: Reason): Reason => trustObstacle(state, job, worker.peer, now) ?? why
  if (worker.rejection !== undefined) return [selfReported(worker.rejection)]
  if (worker.offer === undefined) return [reason('NO_ANSWER', 'has not sent an offer yet')]
  // each payment rewrites everything not yet covered by a receipt
  if ((state.channels.get(worker.peer)?.owed.length ?? 0) >= MAX_COVERS)
    return [reason('NO_ANSWER', 'has not acknowledged its receipts')]
  if (worker.offer.suspended !== undefined) return [selfReported(worker.offer.suspended)]
  if (worker.offer.slotsTotal < 1) return [reason('BUSY', 'offers no slot')]
  if (worker.draining) return [reason('DRAINING', 'takes no new work: it is shutting down')]
  if (worker.offer.validUntil < now) return [reason('OFFER_EXPIRED', 'its offer was not renewed')]
  return PASS
}

export const goodStanding: WorkerFilter = ({ state, job, worker, now }) => {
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
  return PASS
}

export const notExcluded: WorkerFilter = ({ state, job, worker, now }) =>
  rejectIf(distrustOf(job, worker.peer) ?? exclusionFrom(state, job, worker.peer, now))

export const hostAppAllowed: WorkerFilter = ({ state, job, worker }) => {
  if (job.needs.platform === 'host' && !workerPolicy(state, worker.peer).runsHostApps)
    return [
      reason(
        'NOT_OWN_MACHINE',
        'the app calls programs of the machine itself, which only your own machines run: ' +
          '"nightshift up" puts this one to work, "nightshift join CODE" another'
      )
    ]
  return PASS
}

export const notBackingOff: WorkerFilter = ({ job, worker, now }) => rejectIf(leaseBackoffReason(job, worker.peer, now))

export const withinQuotas: WorkerFilter = ({ state, job, worker, now }) =>
  rejectIf(leaseQuotaObstacle(state, job, worker, now) ?? channelQuotaReason(state, worker, now))

export const trustedEnough: WorkerFilter = ({ state, job, worker, now }) =>
  rejectIf(trustObstacle(state, job, worker.peer, now))

/** Lists every unmet requirement. Must follow `workerAvailable`, which rejects a worker without an offer. */
export const meetsRequirements: WorkerFilter = ({ state, job, worker, now }) => {
  if (worker.offer === undefined) return PASS
  const why = [...mismatches(job.needs, worker.offer), ...freeTimeObstacle(state, job, worker, now)]
  if (comparesByClass(job) && worker.offer.numericClass === '') {
    why.push(
      reason(
        'NUMERIC_CLASS_DIFFERS',
        'results of the app compare only within one numeric class, and this machine reports none'
      )
    )
  }
  return why
}

/**
 * Caps the required free time, in chunk durations. A malicious worker or app can inflate measurements, and excluded
 * machines get no chunk to correct them.
 */
const MAX_CHUNK_DURATIONS = 10

/** Rejects a machine whose availability ends within the p90 chunk duration. */
function freeTimeObstacle(state: CoordinatorState, job: Job, worker: WorkerView, now: number): readonly Reason[] {
  const until = worker.offer?.freeUntil
  if (until === undefined) return []
  if (state.ephemeral.has(worker.peer)) return lifetimeObstacle(state, job, worker, now)
  const needed = Math.min(p90Ms(job) * paceOf(state, job, worker), MAX_CHUNK_DURATIONS * maxVouchedMs(state, job, now))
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
