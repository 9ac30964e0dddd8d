import { isWarmApp } from '../../model/block.ts'
import { createHash } from 'node:crypto'
import { escrowAccount, holdIdOf, peerAccount } from '../../billing/ledger/accounts.ts'
import { bestOfThree, total } from '../../market/auction.ts'
import { prefetchDepth } from '../../market/estimate.ts'
import type { WaitingJob } from '../../market/job-queue.ts'
import { attemptIsOpen, moveChunk } from '../../model/states.ts'
import { attemptKey } from '../../model/task.ts'
import { refToWire } from '../../protocol/codec.ts'
import { lotHash, lotOf } from '../../verification/rules/audit-draw.ts'
import { circuitOf } from '../../verification/rules/worker-reputation.ts'
import { type Attempt, openAttempts, revealedAttempts } from '../attempt.ts'
import { agreementFor, canAfford, findMoney } from '../../billing/coordinator/agreements.ts'
import { takeFunds } from '../../billing/coordinator/funds.ts'
import type { Award } from '../awards.ts'
import type { Chunk, Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { slotsOf } from '../workers.ts'
import { comparesByClass, comparesBytes, workerClass } from './comparability.ts'
import { decisiveClasses } from '../../verification/collusion/decisive-classes.ts'
import { attemptsWanted, isOnTrial } from './eligibility.ts'
import {
  costTerms,
  ENOUGH_DURATIONS,
  estimateOf,
  nextInputBytes,
  paceOf,
  transferMs,
  valuePerMs,
  workMs
} from './estimates.ts'
import { decidesAlone, isAdaptive, isProven, passesFor, plannedReplicas, reputationOf, worksForFree } from './trust.ts'
import { noLeaseLeft, spendLease } from './leases-in-vain.ts'
import { noteLeftOut } from '../../verification/collusion/left-out.ts'
import { countHosts } from '../../verification/collusion/missing-hosts.ts'
import { provenAwards } from '../../verification/collusion/checkers.ts'
import { countBegun } from '../../verification/collusion/newcomers.ts'
import { isFull, nextChunk } from './next-chunk.ts'
import { countRun, isNewcomer } from '../../verification/collusion/turn-facts.ts'
import { isFreeWithin, lineOf } from './work-left.ts'

/** A job that could lease chunks in this turn. */
interface Lessor extends WaitingJob {
  readonly job: Job
  /** awards of workers that had room when last looked at */
  readonly open: Award[]
  /** see `decisiveClasses` */
  readonly classes: () => ReadonlySet<string>
  readonly proven: () => readonly WorkerView[]
  /** value of a millisecond, units */
  readonly value: number
  /** expected cost of a chunk, by worker */
  readonly costs: Map<string, number>
}

/** Leases given in one turn: thousands would keep all else waiting. The rest follows with the next turn. */
const MOST_IN_A_TURN = 256

/**
 * Leases chunks to workers that have an award. Jobs take turns at what is free, and each chunk goes to the best of
 * three workers with room for it, drawn by lot.
 */
export function leaseChunks(turn: Turn): void {
  const { jobs, jobQueue } = turn.state
  const all = lineOf(turn.state, turn.now)
  jobQueue.attend(all)
  let line = all.flatMap(({ jobId }) => lessorOf(turn, jobs.get(jobId) as Job) ?? [])
  let leased = 0
  for (const lessor of line.length > 1 ? line : [])
    for (const award of drawnAwards(lessor)) {
      if (leased === MOST_IN_A_TURN || !leaseCheck(turn, lessor, award)) continue
      jobQueue.charge(line, lessor)
      leased++
    }
  while (leased < MOST_IN_A_TURN) {
    const next = jobQueue.next(line)
    if (next === undefined) return
    if (leaseNext(turn, next)) {
      jobQueue.charge(line, next)
      leased++
    } else line = line.filter(lessor => lessor !== next)
  }
}

/** The awards of workers that have room, and that a chunk of the job waits for. */
function drawnAwards({ job, open }: Lessor): readonly Award[] {
  const drawn = new Set([...job.secondWorkers.values()].map(({ peer }) => peer))
  return open.filter(({ worker }) => drawn.has(worker))
}

/**
 * Gives a proven worker the check that it was drawn for, ahead of the line: else other jobs keep it busy until it is
 * passed over, which costs another run. Not a newcomer: most of its runs are checks, and the first job would wait.
 */
function leaseCheck(turn: Turn, { job, proven }: Lessor, award: Award): boolean {
  const worker = turn.state.workers.get(award.worker)
  if (worker === undefined || isNewcomer(turn, job, worker) || !hasRoom(turn, job, award)) return false
  const chunk = nextChunk(turn, job, worker, proven, false)
  if (chunk !== undefined) lease(turn, job, chunk, award, worker)
  return chunk !== undefined
}

function lessorOf(turn: Turn, job: Job): Lessor | undefined {
  const findOpen = (): Award[] => [...job.awards.values()].filter(award => hasRoom(turn, job, award))
  let open = findOpen()
  if (open.length === 0 && findMoney(turn, job)) open = findOpen()
  if (open.length === 0) return undefined
  // strangers may have gone since the last tick, and liars need no longer than until the next
  if (job.record.mostHosts !== undefined) countHosts(turn, job)
  const classes = once(() => decisiveClasses(turn, job))
  if (!open.some(({ worker }) => decidesItsClass(turn, job, worker)) && classes().size === 0) return undefined
  const value = valuePerMs(job, job.awards.slots, turn.now)
  return {
    jobId: job.record.id,
    user: job.record.user,
    runMs: workMs(job),
    job,
    open,
    classes,
    proven: once(() => provenAwards(turn, job)),
    value,
    costs: new Map()
  }
}

/** Makes a value when it is first asked for: most turns need none that looks at all workers. */
export function once<T extends object>(make: () => T): () => T {
  let made: T | undefined
  return () => (made ??= make())
}

/** Leases one chunk; false when no worker can have one. */
function leaseNext(turn: Turn, { job, open, classes, proven, value, costs }: Lessor): boolean {
  const cost = (award: Award): number => {
    const known =
      costs.get(award.worker) ?? total(costTerms(turn, job, turn.state.workers.get(award.worker), award, value))
    costs.set(award.worker, known)
    return known
  }
  while (open.length > 0) {
    const place = bestOfThree(open, cost, turn.state.chance)
    const award = open[place] as Award
    const worker = turn.state.workers.get(award.worker)
    const chunk =
      worker === undefined || !hasRoom(turn, job, award)
        ? undefined
        : nextChunk(
            turn,
            job,
            worker,
            proven,
            decidesItsClass(turn, job, worker.peer) || classes().has(workerClass(job, worker))
          )
    if (worker !== undefined && chunk !== undefined) {
      lease(turn, job, chunk, award, worker)
      // its queue is longer now
      costs.delete(award.worker)
      return true
    }
    // the order of the rest does not matter
    const last = open.pop() as Award
    if (place < open.length) open[place] = last
  }
  return false
}

function hasRoom(turn: Turn, job: Job, award: Award): boolean {
  const worker = turn.state.workers.get(award.worker)
  return worker !== undefined && leasesLeft(turn, job, award, worker) > 0 && canAfford(turn, job, award)
}

/** True for a worker that makes its numeric class decisive by itself. */
function decidesItsClass({ state, now }: Turn, job: Job, worker: string): boolean {
  const isProvenEnough = isAdaptive(job) && !comparesByClass(job)
  return isProvenEnough ? isProven(state, job, worker, now) : decidesAlone(state, job, worker, now)
}

/**
 * Leases of this job that the worker may still take: prefetch depth times slots, less what it has of the job. It gets
 * none while it has other work that keeps it busy for longer than a lease needs to get there.
 */
export function leasesLeft(turn: Turn, job: Job, award: Award, worker: WorkerView): number {
  const { inFlight } = worker
  // a chunk that was begun may need the results of others, and takes no further place
  if (isFull(job) && job.wanting.size === 0) return 0
  if (noLeaseLeft(turn.state, job, worker, turn.now) !== undefined) return 0
  if (circuitOf(reputationOf(turn.state, worker.peer), turn.now) === 'half-open') return 1 - inFlight.size
  if (isOnTrial(job.expiries.get(worker.peer))) return 1 - inFlight.ofJob(job.record.id)
  const slots = Math.min(award.slots, worker.offer?.slotsTotal ?? 0)
  const left = job.record.chunkCount - job.record.verified - job.record.failed
  const together = worksForFree(turn.state, job, worker.peer) ? RESULTS_TOGETHER_MS : 0
  const depth = prefetchDepth({
    roundTripMs: Math.max(worker.overheadMs, worker.roundTripMs, together),
    chunkMs: (job.durations.count > 0 ? job.durations.value : workMs(job)) * paceOf(turn.state, job, worker),
    chunksLeft: left * plannedReplicas(job),
    workers: job.awards.slots
  })
  const ahead = Math.min(depth, leasesByReputation(turn, job, worker.peer)) * slots
  const most = Math.min(ahead, leasesByDisk(turn, job, worker)) - inFlight.ofJob(job.record.id)
  return most <= 0 || isFreeSoon(turn, job, worker) ? most : 0
}

/**
 * Leases whose inputs fit the disk that a worker offers; a coordinator of others gets half of that. The worker would
 * decline more, lose its award each time, and then have to pause.
 */
function leasesByDisk({ state }: Turn, job: Job, { peer, offer }: WorkerView): number {
  const room = (offer?.diskMiB ?? 0) * 1024 ** 2 * (state.ownMachines.has(peer) ? 1 : 1 / 2)
  return Math.max(1, Math.floor(room / Math.max(1, nextInputBytes(job))))
}

/** Own machines collect the results of short chunks for about so long, and need as many chunks to go on with. */
const RESULTS_TOGETHER_MS = 50

/** Chunks wait at a worker for about so long at most. There they would be in the way of a job that comes later. */
const MOST_AHEAD_MS = 500

function isFreeSoon({ state, now }: Turn, job: Job, worker: WorkerView): boolean {
  const onTheWayMs = 1.5 * Math.max(worker.overheadMs, worker.roundTripMs, transferMs(job, worker))
  return isFreeWithin(state, worker, MOST_AHEAD_MS + onTheWayMs, now)
}

/** Leases a worker may have ahead by its reputation: a newcomer shows one result before it gets two. */
function leasesByReputation(turn: Turn, job: Job, worker: string): number {
  if (!isAdaptive(job) || isProven(turn.state, job, worker, turn.now)) return Infinity
  return 1 + passesFor(turn.state, job, worker, turn.now)
}

/** The first worker of a chunk decides how many it needs: a proven one runs it alone. */
function expectReplicas(job: Job, chunk: Chunk, isStranger: boolean): void {
  if (
    !isAdaptive(job) ||
    chunk.disputed ||
    chunk.audit !== undefined ||
    chunk.attempts.some(attempt => attemptIsOpen(attempt.state))
  )
    return
  chunk.quorum = isStranger ? 2 : 1
}

export function lease(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  award: Award,
  worker: WorkerView,
  how: Pick<Attempt, 'isExtra'> = {}
): void {
  const isStranger = isNewcomer(turn, job, worker)
  if (isStranger) countBegun(turn, job, chunk, worker)
  expectReplicas(job, chunk, isStranger)
  if (openAttempts(chunk).length === 0) delete chunk.leftOutShare
  if (comparesByClass(job) || revealedAttempts(chunk).length > 0) noteLeftOut(turn.state, job, chunk)
  job.secondWorkers.delete(chunk.index)
  countRun(turn, job, worker)
  spendLease(turn, job, worker)
  chunk.epoch++
  const id = { jobId: job.record.id, chunk: chunk.index, epoch: chunk.epoch }
  const trusted = decidesAlone(turn.state, job, worker.peer, turn.now)
  const own = worksForFree(turn.state, job, worker.peer)
  const agreed = agreementFor(turn, job, award)
  const attempt: Attempt = {
    epoch: chunk.epoch,
    worker: worker.peer,
    ...(worker.network === undefined ? {} : { network: worker.network }),
    trusted,
    ...(comparesByClass(job) ? { numericClass: workerClass(job, worker) } : {}),
    ...agreed,
    ...(own ? { own } : {}),
    ...(own && trusted && needsNoOther(job, chunk) ? { showsAtOnce: true } : {}),
    ...(isAdaptive(job) && revealedAttempts(chunk).length > 0 ? { isCheck: true } : {}),
    ...(isStranger ? { ofNewcomer: true } : {}),
    ...how,
    holdId: own ? '' : holdIdOf(id),
    leasedAt: turn.now,
    ahead: worker.inFlight.size / slotsOf(worker),
    // a guess says nothing of the worker
    ...(job.durations.count < ENOUGH_DURATIONS
      ? {}
      : { expectedMs: Math.round(estimateOf(turn.state, job, worker, chunk.input.size).plainMs) }),
    state: 'LEASED',
    expiresAt: turn.now + turn.state.config.leaseTtlMs
  }
  if (!own) {
    takeFunds(turn, job, attempt.price)
    turn.book({
      key: `lease:${attemptKey(id)}`,
      transfers: [
        {
          kind: 'hold',
          holdId: attempt.holdId,
          debit: escrowAccount(job.record.id),
          credit: peerAccount(worker.peer),
          amount: attempt.price,
          ref: { job: id.jobId, chunk: id.chunk, epoch: id.epoch }
        }
      ]
    })
  }
  chunk.attempts = [...chunk.attempts, attempt]
  chunk.state = moveChunk(`${job.record.id}/${chunk.index}`, chunk.state, 'ACTIVE')
  job.active.add(chunk.index)
  if (attemptsWanted(chunk) > 0) job.wanting.add(chunk.index)
  else job.wanting.delete(chunk.index)
  job.record.executions++
  worker.inFlight.add(attemptKey(id), chunk.input.sha256, slotsOf(worker), turn.now, workMs(job))
  turn.saveChunk(job, chunk)
  turn.send(worker.peer, {
    lease: {
      attempt: id,
      incarnation: turn.state.incarnation,
      spec: job.task === undefined ? undefined : refToWire(job.task.ref),
      input: refToWire(chunk.input),
      ...agreed,
      chunkSeed: chunkSeed(job.record.seed, chunk.index),
      lotHash: lotHash(lotOf(job.record.seed, id)),
      ...(own && trusted && isWarmApp(job.record.spec.app.manifest) ? { warm: true } : {}),
      ...(attempt.showsAtOnce === true ? { showAtOnce: true } : {})
    }
  })
}

/** True for a chunk whose only result will be that of the next, trusted worker. */
function needsNoOther(job: Job, chunk: Chunk): boolean {
  return (
    comparesBytes(job) &&
    !chunk.disputed &&
    chunk.audit === undefined &&
    !chunk.attempts.some(attempt => attemptIsOpen(attempt.state))
  )
}

/** 32 bytes, the same for every run of a chunk. */
export function chunkSeed(jobSeed: string, chunk: number): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(createHash('sha256').update(`${jobSeed}/${chunk}`).digest())
}
