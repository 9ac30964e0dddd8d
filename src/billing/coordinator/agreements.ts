import { executionsWanted } from '../../coordinator/scheduling/work-left.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { COALITION, independentAmong } from '../../verification/collusion/hosts.ts'
import { escrowAccount, peerAccount } from '../ledger/accounts.ts'
import { type AgreedPay, agreedPay, limited } from '../../market/pricing.ts'
import { MOST_UNITS } from '../../model/bytechip.ts'
import { type Attempt, attemptsIn, hostOf } from '../../coordinator/attempt.ts'
import type { Award } from '../../coordinator/awards.ts'
import { workersThere } from '../../verification/collusion/credit.ts'
import { participants } from '../../coordinator/scheduling/eligibility.ts'
import { workMs } from '../../coordinator/scheduling/estimates.ts'
import { chunksAt, type Job } from '../../coordinator/job-state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { fundsOf, takeFunds } from './funds.ts'
import { billingOf, billingPolicy } from './policy.ts'
import { askedPrice } from './prices.ts'
import { releaseUnused } from './settlement.ts'

// A lease holds the pay of the longest run, and a stranger can sit on it for that long. So half of a job's money is
// open to all, and the other half is shared among more hosts than may cheat together.

/** True when there is money for another chunk of this worker. The owner's own machines need none. */
export function canAfford(turn: Turn, job: Job, award: Award): boolean {
  return !billingPolicy(turn.state, job, award.worker).usesEscrow || moneyFor(turn, job, award) !== undefined
}

/**
 * True while there is money for no more than half of the hosts. Those that cheat together can ask nothing, and would be
 * left to check each other.
 */
export function affordsTooFew(turn: Turn, job: Job): boolean {
  const { state } = turn
  const all = workersThere(state, job)
  const afforded = all.filter(worker => {
    const { peer } = worker
    const award = job.awards.get(peer) ?? job.extraAwards.get(peer)
    if (award !== undefined) return canAfford(turn, job, award)
    const price = job.round?.bids.get(peer)?.price ?? askedPrice(state, job, worker)
    return canAfford(turn, job, { worker: peer, price, estimatedMs: workMs(job), slots: 1, validUntil: turn.now })
  })
  return 2 * independentAmong(afforded) <= independentAmong(all)
}

/** Frees what can be freed when a worker has to wait for money. True when there was any. */
export function findMoney(turn: Turn, job: Job): boolean {
  return [...job.awards.values()].some(award => !canAfford(turn, job, award)) && releaseUnused(turn, job)
}

/** What the next lease of this worker agrees on. Where the money does not last for the longest run, what there is. */
export function agreementFor(turn: Turn, job: Job, award: Award): Required<AgreedPay> {
  if (!billingPolicy(turn.state, job, award.worker).usesEscrow) return longestRun(job, award, MOST_UNITS)
  const agreed = longestRun(job, award)
  const money = moneyFor(turn, job, award) ?? agreed.price
  return money < agreed.price ? limited(agreed, money) : agreed
}

/** A worker is paid at the rate it asked for as long as a task may run, within the most that one chunk may cost. */
function longestRun({ record }: Job, { price, estimatedMs }: Award, limit = record.maxPrice) {
  return agreedPay(price, estimatedMs, record.spec.config.taskTimeout * 1000, price > limit ? price : limit)
}

/** The most that the next lease of this worker may hold, units; undefined when it has to wait. */
function moneyFor(turn: Turn, job: Job, award: Award): bigint | undefined {
  const { ledger, workers } = turn.state
  const funds = fundsOf(turn, job)
  const { price } = longestRun(job, award)
  if (2n * price + ledger.account(escrowAccount(job.record.id)).debitsPending <= funds) return price
  if (funds < award.price) return undefined
  const { held, total, shares } = sharesOf(turn, job)
  const own = held.get(workers.get(award.worker)?.network ?? award.worker)
  const missing = BigInt(shares - held.size)
  if (own === undefined && missing > 0n) return funds / missing > award.price ? funds / missing : award.price
  const isInShare = own === undefined || (missing <= 0n && (own + price) * BigInt(shares) <= funds + total)
  return isInShare && price <= funds ? price : undefined
}

interface Shares {
  /** what is held for the runs under way at each host; results that wait to be compared are no reason to wait */
  readonly held: ReadonlyMap<string, bigint>
  readonly total: bigint
  /** among how many hosts the money is shared */
  readonly shares: number
}

/** All workers of a job are asked about in one turn, and the answer changes only with the ledger. */
const lastShares = new WeakMap<Job, { readonly turn: Turn; readonly seq: number; readonly shares: Shares }>()

function sharesOf(turn: Turn, job: Job): Shares {
  const { seq } = turn.state.ledger.head
  const last = lastShares.get(job)
  const shares = last?.turn === turn && last.seq === seq ? last.shares : countShares(turn, job)
  lastShares.set(job, { turn, seq, shares })
  return shares
}

function countShares({ state }: Turn, job: Job): Shares {
  const held = new Map<string, bigint>()
  let total = 0n
  for (const chunk of chunksAt(job, job.active))
    for (const attempt of attemptsIn(chunk, 'LEASED', 'RUNNING')) {
      if (attempt.holdId === '') continue
      held.set(hostOf(attempt), (held.get(hostOf(attempt)) ?? 0n) + attempt.price)
      total += attempt.price
    }
  const hosts = independentAmong(
    participants(state, job).filter(({ peer }) => billingPolicy(state, job, peer).usesEscrow)
  )
  const beyondCoalition = Math.min(hosts, Math.max(2, Math.floor(COALITION * hosts) + 1))
  // the next run may be late, and need a copy
  const runs = held.size + Math.max(1, executionsWanted(job)) + 1
  return { held, total, shares: Math.max(1, Math.min(beyondCoalition, runs)) }
}

/** Reserves the price of a new attempt in the job's escrow account. */
export function holdPayment(turn: Turn, job: Job, id: AttemptId, attempt: Attempt): void {
  if (!billingOf(attempt).usesEscrow) return
  takeFunds(turn, job, attempt.price)
  turn.book({
    key: `lease:${attemptKey(id)}`,
    transfers: [
      {
        kind: 'hold',
        holdId: attempt.holdId,
        debit: escrowAccount(job.record.id),
        credit: peerAccount(attempt.worker),
        amount: attempt.price,
        ref: { job: id.jobId, chunk: id.chunk, epoch: id.epoch }
      }
    ]
  })
}
