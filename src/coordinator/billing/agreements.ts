import { executionsWanted } from '../scheduling/work-left.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { COALITION, independentAmong } from '../verification/collusion/hosts.ts'
import { escrowAccount, peerAccount } from '../../ledger/accounts.ts'
import { type AgreedPay, agreedPay, cappedPay, clampPrice, priceFor } from '../../market/pricing.ts'
import { MAX_UNITS } from '../../model/bytechip.ts'
import type { Attempt } from '../attempt.ts'
import type { Award } from '../awards.ts'
import { presentWorkers } from '../verification/collusion/credit.ts'
import { participants } from '../scheduling/eligibility.ts'
import { longRunMs, workMs } from '../scheduling/estimates.ts'
import type { Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { fundsOf, fundEscrow } from './funds.ts'
import { releaseUnused } from './holds.ts'
import { billingOf, billingPolicy } from './policy.ts'
import { askedPrice } from './prices.ts'
import { poolFact } from '../scheduling/pool-scans.ts'

// An untrusted worker can tie up the holds of its leases until they time out. So half of a job's funds is open to all,
// and the rest is rationed among more hosts than can collude.

/** True if the job can fund another chunk for this worker. Own workers need no funds. */
export function canAfford(turn: Turn, job: Job, award: Award): boolean {
  return !billingPolicy(turn.state, job, award.worker).usesEscrow || maxHoldFor(turn, job, award) !== undefined
}

/** True if the job can afford at most half the hosts. A coalition could bid zero and be left to verify itself. */
export function cannotAffordMajority(turn: Turn, job: Job): boolean {
  const all = presentWorkers(turn.state, job)
  if (all.length > 0 && isUnrationed(turn, job, largestHold(turn, job))) return false
  const afforded = all.filter(worker => canAfford(turn, job, expectedAward(turn, job, worker)))
  return 2 * independentAmong(afforded) <= independentAmong(all)
}

/** The worker's award, or the one that its bid or offer would get. */
function expectedAward({ state, now }: Turn, job: Job, worker: WorkerView): Award {
  const { peer } = worker
  const award = job.live.awards.get(peer) ?? job.live.extraAwards.get(peer)
  if (award !== undefined) return award
  const price = job.live.round?.bids.get(peer)?.price ?? askedPrice(state, job, worker)
  return { worker: peer, price, estimatedMs: workMs(job), slots: 1, validUntil: now }
}

function largestHold(turn: Turn, job: Job): bigint {
  return poolFact(turn.state, job, largestHold, () =>
    presentWorkers(turn.state, job)
      .map(worker => firstHold(job, expectedAward(turn, job, worker)))
      .reduce((max, price) => (price > max ? price : max), 0n)
  )
}

/** Whether a hold fits in the half of the funds that is open to all. */
function isUnrationed(turn: Turn, job: Job, hold: bigint, funds = fundsOf(turn, job)): boolean {
  return 2n * hold + turn.state.ledger.account(escrowAccount(job.record.id)).debitsPending <= funds
}

/** Releases surplus holds if a worker is waiting for funds. Returns true if any were released. */
export function reclaimFunds(turn: Turn, job: Job): boolean {
  return job.live.awards.values().some(award => !canAfford(turn, job, award)) && releaseUnused(turn, job)
}

interface Agreement {
  /** what the worker is promised */
  readonly terms: Required<AgreedPay>
  /** the part of it that is reserved at first; see holds.ts */
  readonly held: Pick<Attempt, 'price' | 'mostMs' | 'ceiling' | 'ceilingMs'>
}

/** Payment terms for the worker's next lease, capped at the job's funds. */
export function agreementFor(turn: Turn, job: Job, award: Award): Agreement {
  if (!billingPolicy(turn.state, job, award.worker).usesEscrow) {
    const terms = longestRun(job, award, MAX_UNITS)
    return { terms, held: terms }
  }
  const wanted = firstHold(job, award)
  const allowed = maxHoldFor(turn, job, award) ?? wanted
  const hold = allowed < wanted ? allowed : wanted
  const reach = job.ranOutOfFunds === true ? hold : fundsOf(turn, job) + job.runningHolds.total
  const longest = longestRun(job, award)
  const terms = reach < longest.price ? cappedPay(longest, reach) : longest
  if (hold >= terms.price) return { terms, held: terms }
  return { terms, held: { ...cappedPay(terms, hold), ceiling: terms.price, ceilingMs: terms.mostMs } }
}

/**
 * The pay for the expected run, units. A job whose runs have outgrown its funds reserves the longest possible run, so
 * that it does not start and recall them again.
 */
function firstHold(job: Job, award: Award): bigint {
  const longest = longestRun(job, award).price
  if (job.ranOutOfFunds === true) return longest
  const expected = priceFor(award.price, award.estimatedMs, longRunMs(job))
  return clampPrice(expected, award.price, longest)
}

/** Pay at the bid rate for a full task timeout, capped at the maximum chunk price. */
function longestRun({ record }: Job, { price, estimatedMs }: Award, limit = record.maxPrice) {
  return agreedPay(price, estimatedMs, record.spec.config.taskTimeout * 1000, price > limit ? price : limit)
}

/** Maximum hold for the worker's next lease, in units; undefined if it must wait. */
function maxHoldFor(turn: Turn, job: Job, award: Award): bigint | undefined {
  const { workers } = turn.state
  const funds = fundsOf(turn, job)
  const price = firstHold(job, award)
  if (isUnrationed(turn, job, price, funds)) return price
  if (funds < award.price) return undefined
  const { hosts, total } = job.runningHolds
  const shares = sharesOf(turn, job)
  const own = job.runningHolds.ofHost(workers.get(award.worker)?.network ?? award.worker)
  const missing = BigInt(shares - hosts)
  if (own === undefined && missing > 0n) return funds / missing > award.price ? funds / missing : award.price
  const isInShare = own === undefined || (missing <= 0n && (own + price) * BigInt(shares) <= funds + total)
  return isInShare && price <= funds ? price : undefined
}

/** Number of hosts that share the funds. */
function sharesOf(turn: Turn, job: Job): number {
  const hosts = paidHostCount(turn, job)
  const beyondCoalition = Math.min(hosts, Math.max(2, Math.floor(COALITION * hosts) + 1))
  // +1 for a speculative copy of the next run
  const runs = job.runningHolds.hosts + Math.max(1, executionsWanted(job)) + 1
  return Math.max(1, Math.min(beyondCoalition, runs))
}

function paidHostCount({ state }: Turn, job: Job): number {
  return poolFact(state, job, paidHostCount, () =>
    independentAmong(participants(state, job).filter(({ peer }) => billingPolicy(state, job, peer).usesEscrow))
  )
}

/** Reserves the price of a new attempt in the job's escrow account. */
export function holdPayment(turn: Turn, job: Job, id: AttemptId, attempt: Attempt): void {
  if (!billingOf(attempt).usesEscrow) return
  job.runningHolds.add(attempt)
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
