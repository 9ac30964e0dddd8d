import type { Job } from '../job-state.ts'
import { workMs } from '../scheduling/estimates.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { chunkPrice } from '../../market/pricing.ts'
import { billingPolicy } from './policy.ts'
import type { Advice } from '../../model/reasons.ts'
import { suggestedAmount } from '../remedies.ts'

/** Maximum chunk price: the submitter's limit, or four times the suggested tariff within the budget. */
export function priceCeiling(job: Job, forMs = workMs(job)): bigint {
  const { spec, maxPrice } = job.record
  if (spec.config.maxPrice !== undefined) return maxPrice
  const fair = 4n * chunkPrice(job.needs, forMs, 1000)
  return fair < maxPrice ? fair : maxPrice
}

/**
 * Price ceiling for one worker; none for own workers, which are not paid. Uses the announced duration, on which bids
 * are based, because the estimate can jump during a round.
 */
export function priceCeilingFor(state: CoordinatorState, job: Job, peer: string): bigint {
  return billingPolicy(state, job, peer).priceLimit(priceCeiling(job, job.announcedMs))
}

/** A worker's expected chunk price in units, derived from its offer. */
export function askedPrice(state: CoordinatorState, job: Job, { peer, offer }: WorkerView): bigint {
  return billingPolicy(state, job, peer).cost(chunkPrice(job.needs, workMs(job), offer?.priceLevel ?? 1000))
}

/** The end of a stall reason if bids were too high: a limit that admits most of them, with room for longer runs. */
export function priceRemedy(state: CoordinatorState, job: Job): Advice {
  const asked = [...job.live.explanations].flatMap(([peer, reasons]) => {
    const [worker, outcome] = [state.workers.get(peer), job.live.outcomes.get(peer)]
    if (worker === undefined || !reasons.some(({ code }) => code === 'PRICE_TOO_HIGH')) return []
    return outcome?.kind === 'too-dear'
      ? priceCeilingFor(state, job, peer) + outcome.byUnits
      : askedPrice(state, job, worker)
  })
  const median = asked.sort((a, b) => Number(a - b))[Math.floor((asked.length - 1) / 2)]
  if (median === undefined) return { text: '' }
  const price = median > priceCeiling(job) ? median : priceCeiling(job)
  const command = `nightshift job update ${job.record.id} --max-price ${suggestedAmount(4n * price)}`
  return { text: `; to pay more: ${command}`, command }
}
