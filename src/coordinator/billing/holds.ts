import { type Attempt, attemptsIn, hostOf } from '../attempt.ts'
import { type AttemptContext, type Chunk, chunksAt, type Job } from '../job-state.ts'
import { progressMs } from '../scheduling/absence.ts'
import { endAttempt } from '../scheduling/attempts.ts'
import type { Turn } from '../turn.ts'
import { cappedPay, payFor, priceFor } from '../../market/pricing.ts'
import { reason } from '../../model/reasons.ts'
import { escrowAccount, peerAccount } from '../../ledger/accounts.ts'
import type { Transfer } from '../../ledger/journal-entry.ts'
import { fundEscrow, fundsOf, withdrawable } from './funds.ts'
import { billingOf } from './policy.ts'
import { termsOf } from './terms.ts'

// A lease promises a rate up to a *ceiling*, usually the task timeout, but holds only the pay for the expected run
// time. The hold then grows with the run. If the job's funds cannot keep up, runs are recalled until the others are
// covered, so that no worker finishes a chunk that cannot be paid.

/** Holds that one ledger entry changes. */
const TRANSFERS_PER_ENTRY = 256

/** A run whose hold can grow. */
interface GrowingRun extends AttemptContext {
  /** the pay for its time so far, units */
  readonly earned: bigint
}

function growingRuns({ state, now }: Turn, job: Job): readonly GrowingRun[] {
  const runs: GrowingRun[] = []
  for (const chunk of chunksAt(job, job.active))
    for (const attempt of attemptsIn(chunk, 'LEASED', 'RUNNING')) {
      if (attempt.ceiling === undefined) continue
      const earned = payFor(termsOf(attempt), progressMs(state, { job, chunk, attempt }, now))
      runs.push({ job, chunk, attempt, earned })
    }
  return runs
}

/** What the runs have earned beyond their holds, units. */
function shortfallOf(runs: readonly GrowingRun[]): bigint {
  return runs.reduce((sum, { attempt, earned }) => (earned > attempt.price ? sum + earned - attempt.price : sum), 0n)
}

/** Called on each tick. Raises the holds that runs have used up: to twice their pay so far, if funds are ample. */
export function growHolds(turn: Turn, job: Job): void {
  if (job.ranOutOfFunds === true && withdrawable(turn, job) > 0n) delete job.ranOutOfFunds
  if (job.runningHolds.hosts === 0) return
  let runs = growingRuns(turn, job)
  if (shortfallOf(runs) === 0n) return
  freeFunds(turn, job, shortfallOf(runs))
  while (fundsOf(turn, job) < shortfallOf(runs)) {
    const recalled = cheapestToLose(runs)
    runs = runs.filter(run => run !== recalled)
    job.ranOutOfFunds = true
    endAttempt(turn, recalled, 'RECALLED', reason('BUDGET_EXHAUSTED', 'the job has no funds left to pay for more time'))
  }
  // half of what is spare stays free for new leases
  const spareEach = (fundsOf(turn, job) - shortfallOf(runs)) / BigInt(2 * Math.max(1, runs.length))
  const due = runs.filter(({ attempt, earned }) => earned > attempt.price)
  const targets = due.map(run => ({ ...run, price: run.earned + min(run.earned, spareEach) }))
  raiseHolds(turn, job, targets)
}

/** The latest run of the host that holds the most. A host that sits on chunks thereby cannot displace others' runs. */
function cheapestToLose(runs: readonly GrowingRun[]): GrowingRun {
  const byHost = new Map<string, bigint>()
  for (const { attempt, earned } of runs) byHost.set(hostOf(attempt), (byHost.get(hostOf(attempt)) ?? 0n) + earned)
  const [host] = [...byHost].reduce((most, entry) => (entry[1] > most[1] ? entry : most))
  const ofHost = runs.filter(({ attempt }) => hostOf(attempt) === host)
  return ofHost.reduce((latest, run) => (run.earned <= latest.earned ? run : latest))
}

/** Raises a finished attempt's hold to its pay, as far as the funds go. It can lag by the time since the last tick. */
export function coverPay(turn: Turn, found: AttemptContext, pay: bigint): void {
  const { job, attempt } = found
  if (pay <= attempt.price) return
  freeFunds(turn, job, pay - attempt.price)
  const price = min(pay, attempt.price + fundsOf(turn, job))
  if (price > attempt.price) raiseHolds(turn, job, [{ ...found, price }])
}

/** If the job has less than `needed`, takes back what finished and running attempts hold beyond their time. */
function freeFunds(turn: Turn, job: Job, needed: bigint): void {
  if (fundsOf(turn, job) < needed) releaseUnused(turn, job)
  if (fundsOf(turn, job) >= needed) return
  const released: Transfer[] = []
  for (const run of growingRuns(turn, job)) {
    const { chunk, attempt, earned } = run
    if (earned >= attempt.price) continue
    const amount = attempt.price - earned
    setHeld(turn, run, earned)
    released.push({ kind: 'reduce', holdId: attempt.holdId, amount, ref: refOf(job, chunk, attempt) })
  }
  bookInParts(turn, `trim:${job.record.id}`, released)
}

/** The journal has no transfer that raises a hold, so it is voided and taken anew in one entry. */
function raiseHolds(turn: Turn, job: Job, targets: readonly (AttemptContext & { readonly price: bigint })[]): void {
  const transfers: Transfer[] = []
  let added = 0n
  for (const target of targets) {
    const { chunk, attempt } = target
    const amount = min(target.price, termsOf(attempt).price)
    added += amount - attempt.price
    setHeld(turn, target, amount)
    const { holdId, worker } = attempt
    const ref = { ...refOf(job, chunk, attempt), note: 'raised' }
    transfers.push({ kind: 'void', holdId, ref })
    transfers.push({
      kind: 'hold',
      holdId,
      debit: escrowAccount(job.record.id),
      credit: peerAccount(worker),
      amount,
      ref
    })
  }
  fundEscrow(turn, job, added, 1)
  bookInParts(turn, `raise:${job.record.id}`, transfers)
}

/** Records a new amount of an attempt's hold, and the run time that it covers. */
function setHeld(turn: Turn, { job, chunk, attempt }: AttemptContext, price: bigint): void {
  const { price: ceiling, mostMs = 1 } = termsOf(attempt)
  const isJobRunning = job.runningHolds.delete(attempt)
  Object.assign(attempt, cappedPay({ price: ceiling, mostMs }, price))
  if (isJobRunning) job.runningHolds.add(attempt)
  turn.saveChunk(job, chunk)
}

/**
 * Shrinks the holds of finished, undecided attempts to the most they can earn, to fund further runs. Returns true if
 * anything was released.
 */
export function releaseUnused(turn: Turn, job: Job): boolean {
  const released: Transfer[] = []
  for (const chunk of chunksAt(job, job.active)) {
    const before = released.length
    for (const attempt of attemptsIn(chunk, 'COMMITTED', 'REVEALED')) {
      const { commitment, holdId, leasedAt, mostMs } = attempt
      if (holdId === '' || commitment === undefined || mostMs === undefined) continue
      const heldMs = Math.max(1, commitment.at - leasedAt)
      // round down: the worker rejects a receipt for more than was agreed
      const pay = priceFor(attempt.price, mostMs, heldMs) || 1n
      if (pay >= attempt.price) continue
      released.push(...lowerPrice(job, chunk, attempt, pay))
      attempt.mostMs = heldMs
    }
    if (released.length > before) turn.saveChunk(job, chunk)
  }
  bookInParts(turn, `unused:${job.record.id}`, released)
  return released.length > 0
}

/** Lowers an attempt's price and releases the surplus hold. Own workers have no hold. */
export function lowerPrice(job: Job, chunk: Chunk, attempt: Attempt, price: bigint): readonly Transfer[] {
  const amount = attempt.price - price
  attempt.price = price
  if (amount === 0n || !billingOf(attempt).usesEscrow) return []
  return [{ kind: 'reduce', holdId: attempt.holdId, amount, ref: refOf(job, chunk, attempt) }]
}

export function bookInParts(turn: Turn, what: string, transfers: readonly Transfer[]): void {
  for (let from = 0; from < transfers.length; from += TRANSFERS_PER_ENTRY)
    turn.book({
      key: `${what}:${turn.state.ledger.head.seq}`,
      transfers: transfers.slice(from, from + TRANSFERS_PER_ENTRY)
    })
}

function refOf({ record }: Job, chunk: Chunk, { epoch }: Attempt): Transfer['ref'] {
  return { job: record.id, chunk: chunk.index, epoch }
}

function min(a: bigint, b: bigint): bigint {
  return a < b ? a : b
}
