import { COALITION, independentAmong } from '../verification/collusion/hosts.ts'
import { usesReputation } from '../verification/policy.ts'
import { escrowAccount, peerAccount } from '../../ledger/accounts.ts'
import type { Transfer } from '../../ledger/journal-entry.ts'
import { asksToSettle, BASE_CREDIT, creditLimit } from '../../ledger/payment-channel.ts'
import { PACE_RANGE, smoothedPace } from '../../market/estimate.ts'
import { payFor } from '../../market/pricing.ts'
import type { Reason } from '../../model/reasons.ts'
import {
  type Attempt,
  attemptsIn,
  type EndedAttempt,
  transitionAttempt,
  hostOf,
  listSize,
  type RevealedAttempt
} from '../attempt.ts'
import { dropResultFiles, setChunkState } from '../scheduling/attempts.ts'
import { presentWorkers } from '../verification/collusion/credit.ts'
import { calibrationOf, hostDurations } from '../scheduling/estimates.ts'
import { type AttemptContext, type Chunk, chunksAt, idOf, type Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { SHORT_LIST } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { bookInParts, coverPay, lowerPrice } from './holds.ts'
import { paidSetupMs, setupMsOf } from './setup-pay.ts'
import { termsOf } from './terms.ts'
import { billingOf } from './policy.ts'
import { workerPolicy } from '../worker-policy.ts'
import { poolFact } from '../scheduling/pool-scans.ts'
import { addOwnWork, takeOwnWork } from './own-work.ts'
import { addDonation } from './donations.ts'
import { countPaid, setUnpaid } from '../job-counts.ts'
import { passedChecker } from '../verification/pipeline/checker-verdicts.ts'

/** Maximum delay before a verified result is paid. */
export const SETTLE_AFTER_MS = 15 * 60_000
/** Maximum unpaid verified chunks per job. Their attempts stay in memory until paid. */
const MAX_UNPAID_CHUNKS = 2048
/** Maximum files in unpaid results, across all jobs. */
const MAX_UNPAID_FILES = 1_000_000

/**
 * Queues payment for an accepted chunk. Settlement happens when the job ends, after `SETTLE_AFTER_MS`, or once a
 * worker is owed half its credit limit. A result proved wrong before then is not paid.
 */
export function queuePayment(turn: Turn, job: Job, chunk: Chunk): void {
  const owed = attemptsToPay(chunk)
  if (owed.length === 0 && !job.late.has(chunk.index)) {
    settleChunks(turn, job, [chunk])
    return
  }
  chunk.storedAt = turn.now
  addUnpaid(turn.state, job, chunk)
  for (const { worker } of owed) {
    const settled = turn.state.ledger.account(peerAccount(worker)).creditsPosted
    if (asksToSettle(turn.state.unpaid.get(worker) ?? 0n, creditLimit(BASE_CREDIT, settled, 0n)))
      settleWorker(turn, worker)
  }
  if (job.unpaid.size > MAX_UNPAID_CHUNKS || exceedsUnpaidFileLimit(turn.state, chunk)) settleJob(turn, job)
}

function exceedsUnpaidFileLimit({ unfinishedJobs }: CoordinatorState, newest: Chunk): boolean {
  // short lists are bounded by `MAX_UNPAID_CHUNKS`
  if (filesIn(newest) <= SHORT_LIST) return false
  let files = 0
  for (const job of unfinishedJobs) for (const chunk of chunksAt(job, job.unpaid)) files += filesIn(chunk)
  return files > MAX_UNPAID_FILES
}

function filesIn({ attempts }: Chunk): number {
  return attempts.reduce((sum, { result }) => sum + listSize(result?.files), 0)
}

/** Caps paid time at this multiple of the median among a chunk's results, as machines and their claims vary. */
const MAX_MEDIAN_MULTIPLE = 4

/** Prices accepted attempts by run time, within the agreed terms, and sets their holds to that pay. */
export function setPay(turn: Turn, job: Job, chunk: Chunk): void {
  const accepted = attemptsIn(chunk, 'VERIFIED').filter(
    attempt => !billingOf(attempt).usesEscrow || attempt.holdId !== ''
  )
  const times = accepted.map(observedMs).sort((a, b) => a - b)
  // computed before these runs update their hosts' means: one chunk may really be long
  const vouched = Math.max(0, ...accepted.map(attempt => vouchedMs(turn.state, job, attempt)))
  for (const attempt of accepted) if (attempt.mostMs !== undefined) notePace(job, attempt)
  const [only] = accepted
  const medianMs = Math.min(vouched, times[Math.floor((times.length - 1) / 2)] ?? 0)
  const payCapMs =
    MAX_MEDIAN_MULTIPLE * (accepted.length === 1 && only !== undefined ? usualMs(turn.state, job, only) : medianMs)
  const released: Transfer[] = []
  for (const attempt of accepted) {
    if (attempt.mostMs === undefined) continue
    const ran = ranMs(attempt)
    // own workers extend unlimited credit, so a cap would let a member hide nearly free long chunks among short ones
    const isCapped = workerPolicy(turn.state, attempt.worker).limitsCredit
    const isCredible = ran <= payCapMs || !isCapped
    const paidMs = isCredible ? ran : Math.min(ran, Math.max(payCapMs, guaranteedPaidMs(turn.state, job, ran)))
    const setupMs = setupMsOf(attempt, reportedMs(attempt))
    const creditedMs = paidSetupMs(turn.state, job, attempt, setupMs)
    const pay = payFor(termsOf(attempt), paidMs + (isCapped ? creditedMs : setupMs))
    coverPay(turn, { job, chunk, attempt }, pay)
    if (pay < attempt.price) released.push(...lowerPrice(job, chunk, attempt, pay))
    attempt.mostMs = undefined
    attempt.ceiling = undefined
    attempt.ceilingMs = undefined
  }
  if (released.length > 0) turn.book({ key: `pay:${job.record.id}/${chunk.index}`, transfers: released })
}

/** Share of a run that is paid until enough hosts have timings. Workers count less than a quarter as a loss. */
const GUARANTEED_SHARE = 1 / 3

/**
 * Time paid regardless of a coalition's timings. Otherwise fast colluders could have honest workers underpaid until
 * they stop extending credit.
 */
function guaranteedPaidMs(state: CoordinatorState, job: Job, ran: number): number {
  const usual = lowerMedianMs(state, job)
  return usual === undefined ? GUARANTEED_SHARE * ran : MAX_MEDIAN_MULTIPLE * usual
}

function lowerMedianMs(state: CoordinatorState, job: Job): number | undefined {
  return poolFact(state, job, lowerMedianMs, () => {
    const all = presentWorkers(state, job)
    const shown = hostDurations(job, all)
    // unlike `robustDurationMs`, take the lower median: the slower host may have slept
    return shown[Math.floor(Math.max((shown.length - 1) / 2, COALITION * independentAmong(all)))]
  })
}

/**
 * Estimates how long other hosts would have taken for an unreplicated result, from their relative pace. Otherwise its
 * worker could sleep until the task timeout and bill for it.
 */
function usualMs(state: CoordinatorState, job: Job, attempt: Attempt): number {
  const pace = paceAt(state, job, attempt.worker, hostOf(attempt))
  // pace samples are clamped, so a rare extreme run would barely show in the pace
  const tookMs = Math.min(ranMs(attempt), PACE_RANGE[1] * Math.max(1, job.durations.value))
  if (pace <= MAX_MEDIAN_MULTIPLE) return tookMs
  return tookMs * Math.min(1, (medianPace(state, job) ?? pace) / pace)
}

function paceAt(state: CoordinatorState, job: Job, worker: string, host: string): number {
  return Math.max(calibrationOf(state, job, worker).pace, job.live.paidPaces.get(host) ?? 0)
}

/** Takes one sample per host, not per key. */
function medianPace(state: CoordinatorState, job: Job): number | undefined {
  return poolFact(state, job, medianPace, () => {
    const hosts = new Map(
      presentWorkers(state, job).map(worker => [hostOf(worker), paceAt(state, job, worker.peer, hostOf(worker))])
    )
    return [...hosts.values()].sort((a, b) => a - b)[Math.floor((hosts.size - 1) / 2)]
  })
}

/**
 * The duration a run attests to, discounted if its host is far slower than average. Otherwise two hosts could sleep on
 * the same chunks and justify each other's pay.
 */
function vouchedMs(state: CoordinatorState, job: Job, attempt: Attempt): number {
  const mean = meanMsAt(job, hostOf(attempt))
  if (mean <= MAX_MEDIAN_MULTIPLE * job.durations.value) return observedMs(attempt)
  return observedMs(attempt) * Math.min(1, (medianMeanMs(state, job) ?? mean) / mean)
}

function meanMsAt({ durations, live: { paidTimes } }: Job, host: string): number {
  return paidTimes.get(host)?.meanMs ?? durations.value
}

function medianMeanMs(state: CoordinatorState, job: Job): number | undefined {
  return poolFact(state, job, medianMeanMs, () => {
    const means = [...new Set(presentWorkers(state, job).map(hostOf))].map(host => meanMsAt(job, host))
    return means.sort((a, b) => a - b)[Math.floor(means.length / 2)]
  })
}

function observedMs(attempt: Attempt): number {
  return Math.max(ranMs(attempt), minRunMs(attempt))
}

/** Tracks pace in payment order: a worker could delay uploads so that fast results mask slow ones. */
function notePace({ durations, live: { paidPaces, paidTimes } }: Job, attempt: Attempt): void {
  const before = paidPaces.get(hostOf(attempt)) ?? 1
  paidPaces.set(hostOf(attempt), smoothedPace(before, { ranMs: ranMs(attempt), medianMs: durations.value }))
  const { meanMs = 0, count = 0 } = paidTimes.get(hostOf(attempt)) ?? {}
  paidTimes.set(hostOf(attempt), { meanMs: (meanMs * count + observedMs(attempt)) / (count + 1), count: count + 1 })
}

/** Reported run time, capped at the time from lease to commitment. */
function reportedMs({ usage, leasedAt, commitment }: Attempt): number {
  return Math.max(0, Math.min(usage?.wallMs ?? 0, (commitment?.at ?? leasedAt) - leasedAt))
}

/** The same without a warm app's set-up. */
function ranMs(attempt: Attempt): number {
  return reportedMs(attempt) - setupMsOf(attempt, reportedMs(attempt))
}

/** Allowance for delivering a lease and its commitment. */
const TRANSIT_MS = 1000

/**
 * Lower bound on a run's duration when it caps others' pay. Otherwise a worker could report zero to have honest
 * workers underpaid until they leave the job to its accomplices.
 */
function minRunMs({ leasedAt, commitment, ahead }: Attempt): number {
  return ((commitment?.at ?? leasedAt) - leasedAt - TRANSIT_MS) / (1 + ahead)
}

/** Queues a stored chunk for payment. */
export function addUnpaid(state: CoordinatorState, job: Job, chunk: Chunk): void {
  setUnpaid(job, chunk, true)
  for (const attempt of attemptsToPay(chunk)) oweWorker(state, job, attempt)
}

/** Records the debt for an accepted attempt. Own workers are owed nothing. */
export function oweWorker(state: CoordinatorState, job: Job, attempt: Attempt): void {
  const { worker, price } = attempt
  if (price === 0n || !billingOf(attempt).usesEscrow) return
  state.unpaid.set(worker, (state.unpaid.get(worker) ?? 0n) + price)
  job.owed += price
}

/** Dequeues a chunk that was paid or revoked. */
export function removeUnpaid(state: CoordinatorState, job: Job, chunk: Chunk): void {
  if (!job.unpaid.has(chunk.index)) return
  setUnpaid(job, chunk, false)
  for (const { worker, price } of attemptsToPay(chunk)) {
    const left = (state.unpaid.get(worker) ?? 0n) - price
    if (left > 0n) state.unpaid.set(worker, left)
    else state.unpaid.delete(worker)
    job.owed -= price
  }
}

/** Pays the chunks that were verified long enough ago. */
export function settleDue(turn: Turn, job: Job): void {
  const due: Chunk[] = []
  for (const index of job.unpaid) {
    const chunk = job.chunks[index]
    if (chunk === undefined) continue
    if (turn.now - (chunk.storedAt ?? 0) < SETTLE_AFTER_MS) break
    if (job.late.has(index)) continue
    due.push(chunk)
  }
  settleChunks(turn, job, due)
}

/** Pays everything a job owes. */
export function settleJob(turn: Turn, job: Job): void {
  settleChunks(turn, job, unpaidOf(job))
  bookInParts(turn, `own:${job.record.id}`, takeOwnWork(turn, job))
}

/** Pays everything a worker is owed, whatever the job. */
export function settleWorker(turn: Turn, worker: string): void {
  const { unfinishedJobs, unpaid } = turn.state
  // fast path: workers can request settlement at any rate
  if (!unpaid.has(worker) && workerPolicy(turn.state, worker).limitsCredit) return
  for (const job of unfinishedJobs) {
    settleChunks(
      turn,
      job,
      unpaidOf(job).filter(chunk => attemptsToPay(chunk).some(attempt => attempt.worker === worker))
    )
    bookInParts(turn, `own:${job.record.id}`, takeOwnWork(turn, job, [worker]))
  }
}

/** Posts the holds of the workers that gave the accepted value: once, in the batch that decides the chunks. */
function settleChunks(turn: Turn, job: Job, chunks: readonly Chunk[]): void {
  const { record } = job
  const holds = chunks.flatMap(chunk =>
    attemptsToPay(chunk).map(({ holdId, epoch }) => ({
      kind: 'post' as const,
      holdId,
      ref: { job: record.id, chunk: chunk.index, epoch }
    }))
  )
  bookInParts(turn, `settle:${escrowAccount(record.id)}`, holds)
  for (const chunk of chunks) {
    removeUnpaid(turn.state, job, chunk)
    for (const attempt of attemptsIn(chunk, 'VERIFIED')) {
      noteSettled(turn, { job, chunk, attempt })
      // the chunk already stores the file list
      if (attempt.result.value === chunk.value) delete attempt.result.files
    }
    setChunkState(job, chunk, 'DECIDED')
    countPaid(job)
    notePaid(turn.state, job, chunk)
    turn.saveChunk(job, chunk)
  }
}

function noteSettled(turn: Turn, found: AttemptContext): void {
  const { job, attempt } = found
  transitionAttempt<RevealedAttempt>(attempt, idOf(found), { state: 'SETTLED' })
  job.record.spent += attempt.price
  if (attempt.network !== undefined) turn.hostsPaid.set(attempt.worker, attempt.network)
  if (!billingOf(attempt).usesEscrow) addOwnWork(turn, job, attempt.worker, attempt.price)
  else if (attempt.holdId !== '') addDonation(turn, attempt.worker, donatedMs(job, attempt))
}

/** Pays for a revealed result that does not count, through no fault of its worker, who may run the chunk again. */
export function payAndRevoke(turn: Turn, found: AttemptContext<RevealedAttempt>, why: Reason): void {
  const { job, chunk, attempt } = found
  const { holdId, epoch } = attempt
  transitionAttempt<RevealedAttempt>(attempt, idOf(found), { state: 'VERIFIED' })
  setPay(turn, job, chunk)
  const ref = { job: job.record.id, chunk: chunk.index, epoch }
  if (holdId !== '') bookInParts(turn, `settle:${escrowAccount(job.record.id)}`, [{ kind: 'post', holdId, ref }])
  noteSettled(turn, found)
  transitionAttempt<EndedAttempt>(attempt, idOf(found), {
    state: 'REVOKED',
    reason: why,
    isPaid: true,
    retryAtMs: turn.now
  })
  dropResultFiles(turn, found)
  turn.saveChunk(job, chunk)
}

/** Capped like the pay, or a worker could sleep its way up the ranking. */
export function donatedMs(job: Job, attempt: Attempt): number {
  return Math.min(ranMs(attempt), MAX_MEDIAN_MULTIPLE * job.durations.value || Infinity)
}

/** Records which workers' reputation a paid chunk relied on. See verification/pipeline/paid-results.ts. */
export function notePaid({ self }: CoordinatorState, job: Job, chunk: Chunk): void {
  const supporters = chunk.reused?.by ?? attemptsIn(chunk, 'SETTLED')
  if (!usesReputation(job) || passedChecker(job, chunk)) return
  if (supporters.some(({ worker, own }) => worker === self || own === true)) return
  for (const name of new Set(supporters.flatMap(supporter => [supporter.worker, hostOf(supporter)]))) {
    const paid = job.paidChunks.get(name)
    if (paid === undefined) job.paidChunks.set(name, [chunk.index])
    else paid.push(chunk.index)
  }
}

/** Attempts that gave the accepted value. Runs of the coordinator and of own machines cost nothing. */
function attemptsToPay(chunk: Chunk): readonly Attempt[] {
  return attemptsIn(chunk, 'VERIFIED').filter(({ holdId }) => holdId !== '')
}

/** Chunks to be paid. A chunk that waits for a late result is paid with it. */
function unpaidOf(job: Job): readonly Chunk[] {
  return chunksAt(job, job.unpaid).filter(({ index }) => !job.late.has(index))
}
