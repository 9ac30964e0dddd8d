import { executionsWanted } from '../../coordinator/scheduling/work-left.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { COALITION, independentAmong } from '../../verification/collusion/hosts.ts'
import { escrowAccount, peerAccount } from '../ledger/accounts.ts'
import { type AgreedPay, agreedPay, cappedPay } from '../../market/pricing.ts'
import { MAX_UNITS } from '../../model/bytechip.ts'
import { type Attempt, attemptsIn, hostOf } from '../../coordinator/attempt.ts'
import type { Award } from '../../coordinator/awards.ts'
import { presentWorkers } from '../../verification/collusion/credit.ts'
import { participants } from '../../coordinator/scheduling/eligibility.ts'
import { workMs } from '../../coordinator/scheduling/estimates.ts'
import { chunksAt, type Job } from '../../coordinator/job-state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { fundsOf, fundEscrow } from './funds.ts'
import { billingOf, billingPolicy } from './policy.ts'
import { askedPrice } from './prices.ts'
import { releaseUnused } from './settlement.ts'

// A lease holds the pay for the longest possible run, and an untrusted worker can tie it up that long. So half of a
// job's funds is open to all, and the rest is rationed among more hosts than can collude.

/** True if the job can fund another chunk for this worker. Own workers need no funds. */
export function canAfford(turn: Turn, job: Job, award: Award): boolean {
  return !billingPolicy(turn.state, job, award.worker).usesEscrow || maxHoldFor(turn, job, award) !== undefined
}

/** True if the job can afford at most half the hosts. A coalition could bid zero and be left to verify itself. */
export function cannotAffordMajority(turn: Turn, job: Job): boolean {
  const { state } = turn
  const all = presentWorkers(state, job)
  const afforded = all.filter(worker => {
    const { peer } = worker
    const award = job.awards.get(peer) ?? job.extraAwards.get(peer)
    if (award !== undefined) return canAfford(turn, job, award)
    const price = job.round?.bids.get(peer)?.price ?? askedPrice(state, job, worker)
    return canAfford(turn, job, { worker: peer, price, estimatedMs: workMs(job), slots: 1, validUntil: turn.now })
  })
  return 2 * independentAmong(afforded) <= independentAmong(all)
}

/** Releases surplus holds if a worker is waiting for funds. Returns true if any were released. */
export function reclaimFunds(turn: Turn, job: Job): boolean {
  return [...job.awards.values()].some(award => !canAfford(turn, job, award)) && releaseUnused(turn, job)
}

/** Payment terms for the worker's next lease, capped at the available funds. */
export function agreementFor(turn: Turn, job: Job, award: Award): Required<AgreedPay> {
  if (!billingPolicy(turn.state, job, award.worker).usesEscrow) return longestRun(job, award, MAX_UNITS)
  const agreed = longestRun(job, award)
  const money = maxHoldFor(turn, job, award) ?? agreed.price
  return money < agreed.price ? cappedPay(agreed, money) : agreed
}

/** Pay at the bid rate for a full task timeout, capped at the maximum chunk price. */
function longestRun({ record }: Job, { price, estimatedMs }: Award, limit = record.maxPrice) {
  return agreedPay(price, estimatedMs, record.spec.config.taskTimeout * 1000, price > limit ? price : limit)
}

/** Maximum hold for the worker's next lease, in units; undefined if it must wait. */
function maxHoldFor(turn: Turn, job: Job, award: Award): bigint | undefined {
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
  /** holds of running attempts by host; results awaiting comparison do not count */
  readonly held: ReadonlyMap<string, bigint>
  readonly total: bigint
  /** number of hosts that share the funds */
  readonly shares: number
}

/** Cached per turn: every worker is queried, and shares change only with the ledger. */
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
  // +1 for a speculative copy of the next run
  const runs = held.size + Math.max(1, executionsWanted(job)) + 1
  return { held, total, shares: Math.max(1, Math.min(beyondCoalition, runs)) }
}

/** Reserves the price of a new attempt in the job's escrow account. */
export function holdPayment(turn: Turn, job: Job, id: AttemptId, attempt: Attempt): void {
  if (!billingOf(attempt).usesEscrow) return
  fundEscrow(turn, job, attempt.price)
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
