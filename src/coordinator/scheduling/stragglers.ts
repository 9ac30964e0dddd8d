import { isStraggler, maxSpeculativeCopies } from '../../market/auction.ts'
import { attemptIsLive } from '../../model/states.ts'
import { once } from '../../util/once.ts'
import { drawByHost, independentAmong, HostIndex } from '../verification/collusion/hosts.ts'
import { canRunReference } from '../verification/local-checks.ts'
import { type Attempt, isOfHost, openAttempts, revealedAttempts } from '../attempt.ts'
import type { Award } from '../awards.ts'
import { canAfford } from '../billing/agreements.ts'
import { type Chunk, chunksAt, idOf, type Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { onResultsStored } from '../verification/pipeline/apply.ts'
import { overdueFiles } from '../verification/pipeline/awaited-files.ts'
import { startReferenceRun } from '../verification/pipeline/reference-runs.ts'
import { hasFreeSlot } from '../workers.ts'
import { drawVerifier } from '../verification/collusion/check-draws.ts'
import { chunkNumericClass, comparesBytes, isComparable, workerClass } from '../verification/comparability.ts'
import { presentHostCount, runsOnCredit, presentWorkers } from '../verification/collusion/credit.ts'
import { canBeTaken, mayRun, participants } from './eligibility.ts'
import { MIN_DURATION_SAMPLES, robustDurationMs } from './estimates.ts'
import { lease } from './leases.ts'
import { usualCheckMs } from '../verification/collusion/excluded-hosts.ts'
import { mayCheck, provenAwards, provenVerifiers } from '../verification/collusion/verifiers.ts'
import { mayBegin } from '../verification/collusion/unproven-workers.ts'
import { maxVerifierTimeout } from '../verification/collusion/turn-facts.ts'
import { isAtParallelLimit } from './work-left.ts'
import { isLargePool } from './pool-scans.ts'

/**
 * Speculative execution: near the end of a job, or when most hosts are idle, copies stragglers to free slots. The
 * first result counts, and the other is paid if it matches. If correct results may differ, the other is wasted, so the
 * threshold is much higher.
 */
export function copyStragglers(turn: Turn, job: Job): void {
  const hasMore = job.needsAttempt.size > 0 || (job.freshFrom < job.chunks.length && !isAtParallelLimit(job))
  if (job.active.size === 0 || (hasMore && !areMostIdle(turn, job))) return
  const free = [...job.live.awards.values()].filter(({ worker }) => hasFreeSlot(turn.state.workers.get(worker)))
  // the common case; scanning all chunks on every tick would dominate CPU time
  if (free.length === 0) return
  const expectedMs = expectedDurations(job)
  const late = lateWorkers(turn, job, expectedMs)
  const idle = free.filter(({ worker }) => !late.has(worker))
  const slots = [...turn.state.workers.values()].reduce((sum, worker) => sum + (worker.offer?.slotsTotal ?? 0), 0)
  let budget = maxSpeculativeCopies(slots)
  const present = presentWorkers(turn.state, job)
  // forged results are fast and could make every honest check look late
  const checkMs = usualCheckMs(turn.state, job, present) ?? maxVerifierTimeout(job)
  // they could also exhaust honest workers' credit with copies
  const isOnCredit = runsOnCredit(turn, job) !== Infinity
  const runMs = (isOnCredit ? robustDurationMs(job, present) : undefined) ?? job.durations.value
  const sampleCopyWorker = once(() => copySampler(turn, job, idle))
  const minOwnAgeMs = isOwnPoolOverloaded(turn, job, late) ? OVERLOADED_MIN_AGE_MS : 0
  let scans = 0
  const idlePeers = idle.map(({ worker }) => worker)
  for (const chunk of chunksAt(job, job.active))
    for (const event of overdueFiles(turn, job, chunk, idlePeers)) onResultsStored(turn, job, event)
  for (const index of job.active) {
    const chunk = job.chunks[index]
    if (chunk === undefined || chunk.state !== 'ACTIVE') continue
    // the reference run decides
    if (chunk.disputed && canRunReference(turn.state, job, chunkNumericClass(chunk))) continue
    const checks = chunk.attempts.filter(({ isCheck, state }) => isCheck === true && attemptIsLive(state))
    const ages = (checks.length > 0 ? checks : chunk.attempts).flatMap(attempt => waitedFor(attempt, turn.now) ?? [])
    if (ages.length === 0) continue
    const copies = Math.max(0, openAttempts(chunk).length - chunk.quorum)
    const ageMs = copies === 0 ? Math.max(...ages) : Math.min(...ages)
    const delayFactor = COPY_BACKOFF_FACTOR ** (copies + (comparesBytes(job) ? 0 : 2))
    const isTooEarly = ageMs < minOwnAgeMs && chunk.attempts.every(({ own }) => own === true)
    if (isTooEarly || !isStraggler(ageMs / delayFactor, expectedMs(chunk, checks.length > 0 ? checkMs : runMs))) {
      if (copies > 0) budget--
      continue
    }
    if (budget <= 0) continue
    const sampled = isLargePool(turn.state) && checks.length === 0 ? sampleCopyWorker()(chunk) : undefined
    if (sampled === undefined && !mayScanIdle(turn, ++scans)) continue
    const award = sampled ?? drawCopyWorker(turn, job, chunk, idle, checks.length > 0)
    const worker = award === undefined ? undefined : turn.state.workers.get(award.worker)
    if (award === undefined || worker === undefined) {
      if (isStraggler(ageMs / COPY_BACKOFF_FACTOR, expectedMs(chunk))) copyOnCoordinator(turn, job, chunk, idle)
      continue
    }
    lease(turn, job, chunk, award, worker)
    const copy = chunk.attempts.at(-1) as Attempt
    // not a check: it was drawn only among idle workers, and colluders stay idle
    if (checks.length === 0) delete copy.isCheck
    budget--
    turn.info('a copy of a late chunk goes to an idle worker', {
      ...idOf({ job, chunk, attempt: copy }),
      worker: worker.peer
    })
  }
}

/**
 * How long a chunk's run should take.
 * @param measuredMs the usual duration so far; default: the median
 */
type ExpectedMs = (chunk: Chunk, measuredMs?: number) => number

/**
 * The first measurements come from the shortest chunks, such as the remainder of the input. Until there are enough,
 * they are scaled up by input size and cannot undercut the submitter's estimate. With neither, no chunk is late before
 * its timeout.
 */
function expectedDurations(job: Job): ExpectedMs {
  const { durations, record } = job
  if (durations.count >= MIN_DURATION_SAMPLES) return (_, measuredMs = durations.value) => measuredMs
  const { estimate, taskTimeout } = record.spec.config
  let measuredBytes: number | undefined
  return (chunk, measuredMs = durations.value) => {
    if (durations.count === 0) return (estimate ?? taskTimeout) * 1000
    measuredBytes ??= largestFinishedInput(job)
    const scale = Math.max(1, chunk.input.size / measuredBytes)
    return Math.max(measuredMs * scale, (estimate ?? 0) * 1000)
  }
}

function largestFinishedInput({ chunks, freshFrom }: Job): number {
  let bytes = 1
  for (const chunk of chunks.slice(0, freshFrom))
    if (chunk.state === 'DECIDED' || revealedAttempts(chunk).length > 0) bytes = Math.max(bytes, chunk.input.size)
  return bytes
}

const OVERLOADED_MIN_AGE_MS = 60_000

/** If late own workers make up most of a large pool, they share a bottleneck, and copies would add to its load. */
function isOwnPoolOverloaded({ state }: Turn, job: Job, late: ReadonlySet<string>): boolean {
  if (!isLargePool(state)) return false
  return 2 * [...late].filter(peer => state.ownMachines.has(peer)).length > job.live.awards.size
}

const CERTAIN_DRAWS = 8

/**
 * `drawCopyWorker` visits all idle workers, so a large pool calls it for the oldest stragglers and a logarithmic sample
 * of the rest. A fixed limit would let chunks that no worker can take block the others.
 */
function mayScanIdle({ state }: Turn, position: number): boolean {
  return !isLargePool(state) || state.chance() * position < CERTAIN_DRAWS
}

/**
 * Runs a very late chunk on the coordinator if all idle workers share its holder's host (as relayed peers do) or have
 * another numeric class. Otherwise one worker could block the job by holding a few chunks.
 */
function copyOnCoordinator(turn: Turn, job: Job, chunk: Chunk, idle: readonly Award[]): void {
  const { state } = turn
  if (!canRunReference(state, job) || chunk.attempts.some(({ worker }) => worker === state.self)) return
  const isIneligible = (worker: WorkerView): boolean =>
    !isComparable(chunk, workerClass(job, worker)) ||
    openAttempts(chunk).some(attempt => isOfHost(attempt, worker.network))
  const workers = idle.flatMap(({ worker }) => state.workers.get(worker) ?? [])
  if (workers.some(isIneligible) && !canBeTaken(state, job, chunk)) startReferenceRun(turn, job, chunk)
}

/**
 * Unproven workers may start only a few undecided chunks, so withholding those can stall a job early. Requires a
 * majority of idle hosts, since colluders stay idle to attract copies.
 */
function areMostIdle({ state }: Turn, job: Job): boolean {
  const workers = participants(state, job)
  const idle = workers.filter(({ peer, inFlight }) => inFlight.size === 0 && job.live.awards.has(peer))
  return 2 * independentAmong(idle) > presentHostCount(state, job)
}

/** Workers with stragglers. They get no copies, or a few with many slots could withhold all chunks. */
function lateWorkers({ now }: Turn, job: Job, expectedMs: ExpectedMs): ReadonlySet<string> {
  const late = new Set<string>()
  for (const chunk of chunksAt(job, job.active))
    for (const attempt of chunk.attempts)
      if (isStraggler(waitedFor(attempt, now) ?? 0, expectedMs(chunk))) late.add(attempt.worker)
  return late
}

/** How long a running attempt or requested reveal has been outstanding. */
function waitedFor(attempt: Attempt, now: number): number | undefined {
  if (attempt.state === 'LEASED' || attempt.state === 'RUNNING') return now - attempt.leasedAt
  const { askedAt, since = askedAt } = attempt.state === 'COMMITTED' ? attempt.reveal : {}
  return since === undefined ? undefined : now - since
}

/** Backoff factor for successive copies, since an accomplice may withhold a copy too. */
const COPY_BACKOFF_FACTOR = 4

/**
 * Draws a worker for a copy, preferring proven ones, whose results need no replica.
 * @param isCheck the copy replaces a check, so the draw includes busy workers
 */
function drawCopyWorker(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  idle: readonly Award[],
  isCheck: boolean
): Award | undefined {
  const allProven = once(() => provenAwards(turn, job))
  const eligible = idle.flatMap(award => {
    const worker = turn.state.workers.get(award.worker)
    return worker !== undefined && mayCopy(turn, job, chunk, worker, allProven) ? [worker] : []
  })
  const verifiers = new Set(eligible.length > 1 ? provenVerifiers(turn, job, chunk, allProven) : [])
  const proven = eligible.filter(worker => verifiers.has(worker))
  const [all, ready] = proven.length > 0 ? [[...verifiers], proven] : [participants(turn.state, job), eligible]
  const drawn = isCheck ? drawVerifier(turn, job, chunk, all, ready) : drawByHost(ready, turn.state.chance)
  return drawn === undefined ? undefined : job.live.awards.get(drawn.peer)
}

/** Like `drawCopyWorker` for a copy that is no check, by rejection sampling. It may miss a rare eligible worker. */
function copySampler(turn: Turn, job: Job, idle: readonly Award[]): (chunk: Chunk) => Award | undefined {
  const hosts = new HostIndex(idle.flatMap(({ worker }) => turn.state.workers.get(worker) ?? []))
  const allProven = once(() => provenAwards(turn, job))
  const sets = new Map<readonly WorkerView[], ReadonlySet<WorkerView>>()
  return chunk => {
    const verifiers = provenVerifiers(turn, job, chunk, allProven)
    const preferred = sets.getOrInsertComputed(verifiers, () => new Set(verifiers))
    const isEligible = (worker: WorkerView): boolean =>
      (preferred.size === 0 || preferred.has(worker)) && mayCopy(turn, job, chunk, worker, allProven)
    const drawn = hosts.sample(group => group.filter(isEligible), turn.state.chance)
    return drawn === undefined ? undefined : job.live.awards.get(drawn.peer)
  }
}

function mayCopy(turn: Turn, job: Job, chunk: Chunk, worker: WorkerView, proven: () => readonly WorkerView[]): boolean {
  const award = job.live.awards.get(worker.peer)
  // it may have got a copy just now
  if (award === undefined || !hasFreeSlot(worker) || !mayRun(job, chunk, worker, turn.now)) return false
  return mayCheck(turn, job, chunk, worker) && mayBegin(turn, job, chunk, worker, proven) && canAfford(turn, job, award)
}
