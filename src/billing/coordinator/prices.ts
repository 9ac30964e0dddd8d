import type { Job } from '../../coordinator/job-state.ts'
import { workMs } from '../../coordinator/scheduling/estimates.ts'
import type { CoordinatorState, WorkerView } from '../../coordinator/state.ts'
import { chunkPrice } from '../../market/pricing.ts'
import { billingPolicy } from './policy.ts'

/** The most one chunk may cost: the submitter's limit, else four times the suggested tariff within the budget. */
export function priceCeiling(job: Job, forMs = workMs(job)): bigint {
  const { spec, maxPrice } = job.record
  if (spec.config.maxPrice !== undefined) return maxPrice
  const fair = 4n * chunkPrice(job.needs, forMs, 1000)
  return fair < maxPrice ? fair : maxPrice
}

/**
 * Own machines may ask any price, because it is not paid. That of others is for the announced time, which gives their
 * rate: the estimate may leap while the round is open.
 */
export function priceCeilingFor(state: CoordinatorState, job: Job, peer: string): bigint {
  return billingPolicy(state, job, peer).priceLimit(priceCeiling(job, job.announcedMs))
}

/** What a worker is likely to ask for a chunk, by its offer, units. */
export function askedPrice(state: CoordinatorState, job: Job, { peer, offer }: WorkerView): bigint {
  return billingPolicy(state, job, peer).cost(chunkPrice(job.needs, workMs(job), offer?.priceLevel ?? 1000))
}
