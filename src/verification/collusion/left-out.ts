import { mismatches } from '../../market/pricing.ts'
import { type Reason, reason, type ReasonCode } from '../../model/reasons.ts'
import { countedValue, hostOf, mostAgreeing, revealedAttempts } from '../../coordinator/attempt.ts'
import type { Chunk, Job } from '../../coordinator/job-state.ts'
import type { CoordinatorState, WorkerView } from '../../coordinator/state.ts'
import { isAdaptive } from '../policy.ts'
import { hasPayToCome, workersThere } from './credit.ts'
import { usualMsOf } from '../../coordinator/scheduling/estimates.ts'
import { reputationOf } from '../trust.ts'
import { COALITION, independentAmong } from './hosts.ts'

// Those that cheat together are proven first, and ask any price. So a job for proven or for cheap workers may have no
// others, although they are few among the hosts that could run it.

/** A stranger can use these up at all honest workers. */
const QUOTAS: readonly (ReasonCode | undefined)[] = ['TRAFFIC_QUOTA', 'DISK_QUOTA']
/** These keep honest workers away for a while, and never a liar. Others can bring them about too. */
const TROUBLES: readonly (ReasonCode | undefined)[] = [
  'COORDINATOR_UNFAIR',
  'IMAGE_UNAVAILABLE',
  'PRICE_SCRIPT_FAILED',
  'CIRCUIT_OPEN'
]

/** Workers that could run the job, if they were proven, asked less, gave credit, had quota left or no such trouble. */
export function leftOut(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return [...job.explanations].flatMap(([peer, [why]]) => {
    const worker = state.workers.get(peer)
    // one that has rejected the coordinator for its debts makes no offer
    if (why?.code === 'CREDIT_LIMIT') return worker === undefined || hasPayToCome(state, peer) ? [] : [worker]
    const isAtQuota = QUOTAS.includes(why?.code)
    const isKeptOut = isAtQuota || why?.code === 'NOT_ESTABLISHED' || TROUBLES.includes(why?.code)
    // without a result, strangers could stop a job that is not for them just by being there
    const hasWorked = isKeptOut && reputationOf(state, peer).successes > 0
    if (worker?.offer === undefined || (!hasWorked && why?.code !== 'PRICE_TOO_HIGH')) return []
    return mismatches(job.needs, worker.offer).every(({ code }) => isAtQuota && code === 'DISK_TOO_SMALL')
      ? [worker]
      : []
  })
}

/**
 * How long a check takes. Quick liars may be most of those that take part, and would have the others passed over as
 * late. Of those left out at most as many count as take part: beyond that see `restsOnFew`.
 * @param there see `workersThere`
 */
export function usualCheckMs(state: CoordinatorState, job: Job, there: readonly WorkerView[]): number | undefined {
  const out = [...new Map(leftOut(state, job).map(worker => [hostOf(worker), worker])).values()]
  return usualMsOf(job, [...there, ...out.slice(0, independentAmong(there))])
}

/** Share of the hosts that may be left out of a lot. Where results differ, the honest ones must still be most. */
const MOST_LEFT_OUT = { agreed: 1 / 2, contested: 1 / 4 } as const

/** True where more are left out, and no more hosts agree on any result of the chunk than may cheat together. */
export function restsOnFew(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const isAgreed = new Set(revealedAttempts(chunk).map(countedValue)).size === 1
  return shareLeftOut(state, job, chunk) > MOST_LEFT_OUT[isAgreed ? 'agreed' : 'contested']
}

/**
 * How many checks of a chunk count as one. With half of the hosts left out, the lot falls on a coalition in 60 % of
 * the draws, and in less than 30 % three times in a row. A coalition alone cannot make a job dearer that way.
 */
export function checksForOne(state: CoordinatorState, job: Job, chunk: Chunk): number {
  return shareLeftOut(state, job, chunk) > COALITION ? 3 : 1
}

/**
 * To be called when a chunk gets its numeric class, or a worker is drawn for its check. Those that are left out now had
 * no part in that, also once they are back: liars could hold their checks until then.
 */
export function noteLeftOut(state: CoordinatorState, job: Job, chunk: Chunk): void {
  if (!isAdaptive(job)) return
  const { share } = hostsOf(state, job, chunk, 0)
  if (share > (chunk.leftOutShare ?? MOST_LEFT_OUT.contested)) chunk.leftOutShare = share
}

/** Share of the hosts that are or were left out; 0 once more agree on a result of the chunk than may cheat together. */
function shareLeftOut(state: CoordinatorState, job: Job, chunk: Chunk): number {
  if (!isAdaptive(job) || revealedAttempts(chunk).length === 0) return 0
  const { hosts, share } = hostsOf(state, job, chunk, hostsExpected(job))
  return mostAgreeing(chunk) > COALITION * hosts ? 0 : Math.max(share, chunk.leftOutShare ?? 0)
}

/** All hosts, and the share of them that is left out now. They are not counted where nobody is or was. */
function hostsOf(state: CoordinatorState, job: Job, chunk: Chunk, expected: number) {
  const out = new Set(leftOut(state, job))
  if (out.size + expected === 0 && chunk.leftOutShare === undefined) return { hosts: 0, share: 0 }
  // each round asks those again that are too dear
  const taking = workersThere(state, job).filter(worker => !out.has(worker))
  const there = new Set([...taking, ...revealedAttempts(chunk)].map(hostOf))
  const hosts = Math.max(expected, new Set([...there, ...[...out].map(hostOf)]).size)
  return { hosts, share: (hosts - there.size) / hosts }
}

/** After a break those that are left out may not be back yet. Nobody is missed before a round has ended. */
function hostsExpected({ record, round, missingSince }: Job): number {
  const { trust, maxPrice } = record.spec.config
  const choosesWorkers = trust === 'verified' || maxPrice !== undefined || record.leftManyOut === true
  return choosesWorkers && (round !== undefined || missingSince !== undefined) ? (record.mostHosts ?? 0) : 0
}

export const MANY_LEFT_OUT: Reason = reason(
  'NO_MATCHING_WORKER',
  'many workers are not proven, too dear, out of credit or quota, or in trouble, and the others may cheat together: ' +
    'submit with --trust open, a higher --max-price or --replicas, ' +
    'or trust a worker with "coordinator --trust <peer>"'
)
