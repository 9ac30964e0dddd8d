import { mismatches } from '../../../market/pricing.ts'
import { type Reason, reason, type ReasonCode } from '../../../model/reasons.ts'
import { countedValue, hostOf, largestAgreement, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { CoordinatorState, WorkerView } from '../../state.ts'
import { isAdaptive } from '../policy.ts'
import { hasPendingPay, presentWorkers } from './credit.ts'
import { robustDurationMs } from '../../scheduling/estimates.ts'
import { reputationOf } from '../trust.ts'
import { COALITION, independentAmong, HostIndex } from './hosts.ts'
import { poolFact } from '../../scheduling/pool-scans.ts'
import { priceRemedy } from '../../billing/prices.ts'
import { resubmission } from '../../remedies.ts'

// A coalition becomes proven first and can bid any price. A job restricted to proven or cheap workers may therefore
// get only colluders, even if they are a minority of the capable hosts.

/** An attacker can exhaust these on all honest workers. */
const QUOTAS: readonly (ReasonCode | undefined)[] = ['TRAFFIC_QUOTA', 'DISK_QUOTA', 'DISK_FULL']
/** Temporary failures that only honest workers report, and that attackers can induce. */
const TEMPORARY_FAILURES: readonly (ReasonCode | undefined)[] = [
  'COORDINATOR_UNFAIR',
  'IMAGE_UNAVAILABLE',
  'PRICE_SCRIPT_FAILED',
  'CIRCUIT_OPEN'
]
/** Honest machines get these for their runs in a job, so those that remain may be the colluders. */
const AFTER_RUNS: readonly (ReasonCode | undefined)[] = ['RESULTS_DIFFER', 'APP_FAILS_HERE']

/** Capable workers that are excluded by reputation, price, credit, quota or a temporary failure. */
export function excludedWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return poolFact(state, job, excludedWorkers, () =>
    [...job.live.explanations].flatMap(([peer, [why]]) => {
      const worker = state.workers.get(peer)
      // one that has rejected the coordinator for its debts makes no offer
      if (why?.code === 'CREDIT_LIMIT') return worker === undefined || hasPendingPay(state, peer) ? [] : [worker]
      const isAtQuota = QUOTAS.includes(why?.code)
      const isKeptOut = isAtQuota || why?.code === 'NOT_ESTABLISHED' || TEMPORARY_FAILURES.includes(why?.code)
      // require a past result, or peers could stall a job just by connecting
      const hasWorked = AFTER_RUNS.includes(why?.code) || (isKeptOut && reputationOf(state, peer).successes > 0)
      if (worker?.offer === undefined || (!hasWorked && why?.code !== 'PRICE_TOO_HIGH')) return []
      return mismatches(job.needs, worker.offer).every(({ code }) => isAtQuota && code === 'DISK_TOO_SMALL')
        ? [worker]
        : []
    })
  )
}

/**
 * Typical duration of a check. Counts excluded hosts, up to the number of participants (beyond that, see
 * `excludesTooManyHosts`): fast colluders could otherwise make honest verifiers look late.
 * @param there see `presentWorkers`
 */
export function usualCheckMs(state: CoordinatorState, job: Job, there: readonly WorkerView[]): number | undefined {
  const out = [...new Map(excludedWorkers(state, job).map(worker => [hostOf(worker), worker])).values()]
  return robustDurationMs(job, [...there, ...out.slice(0, independentAmong(there))])
}

/** Maximum share of hosts excluded from a draw. In a dispute, honest hosts must remain the majority. */
const MAX_EXCLUDED_SHARE = { agreed: 1 / 2, contested: 1 / 4 } as const

/** True if too many hosts are excluded and the agreeing hosts might all collude. */
export function excludesTooManyHosts(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const isAgreed = new Set(revealedAttempts(chunk).map(countedValue)).size === 1
  return excludedShare(state, job, chunk) > MAX_EXCLUDED_SHARE[isAgreed ? 'agreed' : 'contested']
}

/**
 * Number of checks that count as one. With half the hosts excluded, a coalition wins 60 % of draws, but three in a row
 * under 30 %. A coalition alone is too small to trigger this cost.
 */
export function checkDiscount(state: CoordinatorState, job: Job, chunk: Chunk): number {
  return excludedShare(state, job, chunk) > COALITION ? 3 : 1
}

/**
 * Records the excluded share when a chunk gets its numeric class or a verifier. It is kept because attackers could
 * delay their checks until the hosts return.
 */
export function recordExcludedShare(state: CoordinatorState, job: Job, chunk: Chunk): void {
  if (!isAdaptive(job)) return
  const { share } = hostsOf(state, job, chunk, 0)
  if (share > (chunk.leftOutShare ?? MAX_EXCLUDED_SHARE.contested)) chunk.leftOutShare = share
}

/** Share of hosts that are or were excluded; 0 once more hosts agree than can collude. */
function excludedShare(state: CoordinatorState, job: Job, chunk: Chunk): number {
  if (!isAdaptive(job) || revealedAttempts(chunk).length === 0) return 0
  const { hosts, share } = hostsOf(state, job, chunk, hostsExpected(job))
  return largestAgreement(chunk) > COALITION * hosts ? 0 : Math.max(share, chunk.leftOutShare ?? 0)
}

/** Host count and currently excluded share; zeros if none is or was excluded. */
function hostsOf(state: CoordinatorState, job: Job, chunk: Chunk, expected: number) {
  if (excludedWorkers(state, job).length + expected === 0 && chunk.leftOutShare === undefined)
    return { hosts: 0, share: 0 }
  const { included, all } = hostIndexes(state, job)
  const voters = revealedAttempts(chunk).map(hostOf)
  const hosts = Math.max(expected, all.countWith(voters))
  return { hosts, share: (hosts - included.countWith(voters)) / hosts }
}

function hostIndexes(state: CoordinatorState, job: Job): Readonly<Record<'included' | 'all', HostIndex>> {
  return poolFact(state, job, hostIndexes, () => {
    const excluded = new Set(excludedWorkers(state, job))
    // overpriced workers count as participants while a round polls them
    const included = presentWorkers(state, job).filter(worker => !excluded.has(worker))
    return { included: new HostIndex(included), all: new HostIndex([...included, ...excluded]) }
  })
}

/** After an outage, excluded hosts may not have returned, and none counts as missing before a round ends. */
function hostsExpected({ record, live: { round, missingSince } }: Job): number {
  const { trust, maxPrice } = record.spec.config
  const choosesWorkers = trust === 'verified' || maxPrice !== undefined || record.leftManyOut === true
  return choosesWorkers && (round !== undefined || missingSince !== undefined) ? (record.mostHosts ?? 0) : 0
}

export function tooManyExcluded(state: CoordinatorState, job: Job): Reason {
  const open = job.record.spec.config.trust === 'verified' ? resubmission(job.record, '--trust open') : undefined
  const price = priceRemedy(state, job)
  return reason(
    'NO_MATCHING_WORKER',
    'many workers are unproven, too expensive, out of credit or quota, or failing, and the others may collude: ' +
      `add workers, or trust one with "coordinator --trust <peer>"${open ? `, or ${open.text}` : ''}${price.text}`,
    open?.command ?? price.command
  )
}
