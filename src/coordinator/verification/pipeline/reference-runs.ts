import { awaitsIngest } from '../../../model/pending-hash.ts'
import { type Reason, reason } from '../../../model/reasons.ts'
import { type AttemptId, attemptKey } from '../../../model/task.ts'
import { COALITION } from '../collusion/hosts.ts'
import { canRunReference, mayRunReference, runsHere } from '../local-checks.ts'
import { isAdaptive, plannedReplicas } from '../policy.ts'
import { signAttestation } from '../../../verification/commitment.ts'
import { closeAdoption, type Attempt, attemptsIn, openAttempts, resultsDiffer, revealAttempt } from '../../attempt.ts'
import type { ReferenceOutcome } from '../../events.ts'
import { endAttempt, findAttempt, requeue } from '../../scheduling/attempts.ts'
import {
  comparesByClass,
  comparesBytes,
  coordinatorClass,
  isComparable,
  provedNondeterministic
} from '../comparability.ts'
import { presentHostCount, outOfCredit } from '../collusion/credit.ts'
import { awardedWorkers, mayRun } from '../../scheduling/eligibility.ts'
import { mayCheck } from '../collusion/verifiers.ts'
import { attestationOf, currentRevision } from '../../scheduling/task.ts'
import { type Chunk, chunksAt, type AttemptContext, idOf, type Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { reviewChunk } from './apply.ts'
import { isAuditedHere } from './decide.ts'
import { onFailed } from './failures.ts'
import { recallUnverifiable } from './nondeterminism.ts'
import { withdrawUnpaidWarmResults } from './leftover-state.ts'
import { historyOf, MAX_REPLAY_MS, mayRunWarm } from '../warm-runs.ts'
import { workMs } from '../../scheduling/estimates.ts'
import { dueRepeat, isRepeatDue, referenceResult } from './repeat-runs.ts'
import { askForReveals } from './reveal-requests.ts'
import { lacksChecks } from '../collusion/votes.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { scansPool, isLargePool } from '../../scheduling/pool-scans.ts'
import { isJobPaused, startsNoRun } from '../../scheduling/work-left.ts'
import { hasOwnChecker } from './checker-verdicts.ts'
import { machineTraits } from '../machine-traits.ts'
import { countExecution, takeFreshChunk } from '../../job-counts.ts'
import { useCurrentApp } from '../../job-app.ts'

/** Starts pending reference runs, up to the concurrency limit. */
export function startReferenceRuns(turn: Turn, job: Job): void {
  if (provedNondeterministic(job)) for (const chunk of recallUnverifiable(turn, job)) reviewChunk(turn, job, chunk)
  for (const chunk of withdrawUnpaidWarmResults(turn, job)) reviewChunk(turn, job, chunk)
  if (!canRunReference(turn.state, job)) return
  if (isLargePool(turn.state)) queueReferenceRuns(turn, job)
  if (!mayRunReference(turn.state, job)) return
  if (!scansPool(turn)) return startQueuedRun(turn, job)
  const active = chunksAt(job, job.active)
  // repeats first: until one is done, workers may get chunks that they cannot be paid for
  const contradicted = active.find(chunk => needsRepeat(turn.state, job, chunk))
  if (contradicted !== undefined) startReferenceRun(turn, job, contradicted)
  for (const chunk of active) if (awaitsReference(chunk)) startReferenceRun(turn, job, chunk)
  for (const chunk of active)
    if (mayRunReference(turn.state, job) && lacksChecks(turn.state, job, chunk)) startReferenceRun(turn, job, chunk)
  if (runsHere(turn.state, job)) runNextChunks(turn, job)
  else if (isAdaptive(job)) {
    runMissingChecks(turn, job)
    runOverdueCheck(turn, job, active)
  }
}

function awaitsReference({ state, disputed, audit }: Chunk): boolean {
  return state === 'ACTIVE' && (disputed || audit === 'trusted')
}

function needsReferenceRun({ state }: Turn, job: Job, chunk: Chunk): boolean {
  return awaitsReference(chunk) || needsRepeat(state, job, chunk) || lacksChecks(state, job, chunk)
}

function needsRepeat(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return chunk.state === 'ACTIVE' && isRepeatDue(state, job, chunk)
}

function queueReferenceRuns(turn: Turn, job: Job): void {
  for (const chunk of scansPool(turn) ? chunksAt(job, job.active) : turn.changedChunks(job)) {
    if (needsRepeat(turn.state, job, chunk)) startReferenceRun(turn, job, chunk)
    if (!job.live.referenceQueue.has(chunk.index) && needsReferenceRun(turn, job, chunk))
      job.live.referenceQueue.add(chunk.index)
  }
}

function startQueuedRun(turn: Turn, job: Job): void {
  for (const index of job.live.referenceQueue) {
    job.live.referenceQueue.delete(index)
    const chunk = job.chunks[index]
    if (chunk !== undefined && needsReferenceRun(turn, job, chunk)) startReferenceRun(turn, job, chunk)
    if (!mayRunReference(turn.state, job)) return
  }
  if (runsHere(turn.state, job)) runNextChunks(turn, job)
}

function runNextChunks(turn: Turn, job: Job): void {
  const { referenceRuns } = turn.state
  for (let before = -1; referenceRuns.size > before; runNextChunk(turn, job)) before = referenceRuns.size
}

/** Runs the next requeued or fresh chunk. */
function runNextChunk(turn: Turn, job: Job): void {
  if (!mayRunReference(turn.state, job) || isJobPaused(job)) return
  for (const index of job.needsAttempt) {
    const chunk = job.chunks[index]
    if (chunk === undefined || (chunk.retryAtMs ?? 0) > turn.now) continue
    startReferenceRun(turn, job, chunk)
    return
  }
  const fresh = job.chunks[job.freshFrom]
  if (fresh === undefined || awaitsIngest(fresh.input)) return
  startReferenceRun(turn, job, takeFreshChunk(job))
}

/** Waiting chunks scanned for a missing verifier. */
const LOOK_AHEAD = 16

/** Where no other worker is left to check a result, the coordinator runs the chunk itself. */
function runMissingChecks(turn: Turn, job: Job): void {
  if (job.live.round !== undefined || (job.live.awards.size === 0 && outOfCredit(turn.state, job).length === 0)) return
  const workers = awardedWorkers(turn.state, job)
  let looked = 0
  for (const index of job.needsAttempt) {
    const chunk = job.chunks[index]
    if (++looked > LOOK_AHEAD) return
    // do not overtake a running worker: it would go unpaid
    if (
      chunk === undefined ||
      // no awards means that workers await payment, which needs a verified result
      (workers.length === 0 ? attemptsIn(chunk, 'COMMITTED', 'REVEALED') : chunk.attempts).length === 0 ||
      chunk.attempts.some(({ state }) => state === 'LEASED' || state === 'RUNNING') ||
      workers.some(worker => mayRun(job, chunk, worker, Infinity) && mayCheck(turn, job, chunk, worker))
    )
      continue
    startReferenceRun(turn, job, chunk)
  }
}

/** A check is overdue after this multiple of the earlier runs' duration, with a minimum. */
const OVERDUE = { times: 8, minMs: 30_000 } as const
/** When a result first lacked a check. Excludes the time it waited for its batch. */
const lackedSince = new WeakMap<Attempt, number>()

/**
 * Runs an overdue check locally. In a small pool, the last possible verifier can stall forever by keeping a round open
 * or rotating keys. In a large one, delay is just queueing and the draw finds others.
 */
function runOverdueCheck(turn: Turn, job: Job, active: readonly Chunk[]): void {
  const { state, now } = turn
  let hosts: number | undefined
  for (const chunk of active) {
    if (chunk.state !== 'ACTIVE' || now - (chunk.attempts[0]?.leasedAt ?? now) < OVERDUE.minMs) continue
    const done = attemptsIn(chunk, 'COMMITTED', 'REVEALED')
    if (done.length === 0 || done.length >= chunk.quorum) continue
    hosts ??= presentHostCount(state, job)
    if (hosts === 0 || done.length <= COALITION * hosts) continue
    // a running verifier gets the full task timeout
    const runMs = openAttempts(chunk).length > done.length ? job.record.spec.config.taskTimeout * 1000 : 0
    const first = done[0] as Attempt
    const since = Math.max(lackedSince.get(first) ?? now, state.responsiveSince)
    lackedSince.set(first, since)
    const hasWaited = ({ leasedAt, commitment }: Attempt): boolean =>
      now - since > Math.max(OVERDUE.minMs, OVERDUE.times * ((commitment?.at ?? now) - leasedAt), runMs)
    if (done.every(attempt => !isAuthoritative(attempt) && hasWaited(attempt))) startReferenceRun(turn, job, chunk)
  }
}

/**
 * Runs a chunk on the coordinator itself, unless its result would not compare with those there are. The attempt is
 * trusted and free, and takes an epoch like any other.
 */
export function startReferenceRun(turn: Turn, job: Job, chunk: Chunk): void {
  const { state, now } = turn
  if (
    !mayRunReference(state, job) ||
    startsNoRun(job) ||
    (isJobPaused(job) && chunk.state === 'PENDING') ||
    !isComparable(chunk, coordinatorClass(state, job)) ||
    (openAttempts(chunk).some(({ worker }) => worker === state.self) && !isRepeatDue(state, job, chunk))
  )
    return
  const repeat = dueRepeat(state, job, chunk)
  const replayed = repeat?.replays
  const delayMs = replayed === undefined ? repeatDelayMs(turn, job, chunk) : 0
  const isWarm = repeat === undefined && mayRunWarm(job, chunk, state.self, runsHere(state, job))
  useCurrentApp(job, chunk)
  chunk.epoch++
  const attempt: Attempt = {
    epoch: chunk.epoch,
    worker: state.self,
    trusted: true,
    price: 0n,
    holdId: '',
    ...currentRevision(job, chunk),
    ...(comparesByClass(job) ? { numericClass: coordinatorClass(state, job) } : {}),
    ...machineTraits(state, job),
    ...(isWarm ? { mayBeWarm: true } : {}),
    ...(replayed === undefined ? {} : { replays: replayed.epoch }),
    leasedAt: now,
    ahead: 0,
    state: 'RUNNING',
    expiresAt: Number.MAX_SAFE_INTEGER
  }
  chunk.attempts = [...chunk.attempts, attempt]
  const id = idOf({ job, chunk, attempt })
  state.referenceRuns.add(attemptKey(id))
  countExecution(job, 'coordinator')
  requeue(turn, job, chunk)
  turn.effect({
    kind: 'run-reference',
    attempt: id,
    ...(delayMs > 0 ? { delayMs } : {}),
    ...(isWarm ? { isWarm } : {}),
    ...(replayed === undefined ? {} : { after: historyOf(replayed).slice(-Math.ceil(MAX_REPLAY_MS / workMs(job))) })
  })
}

/** Zip files count time in steps of two seconds. */
const CLOCK_STEP_MS = 2000

/** A repeat within the same second would hide a timestamp in the result, and get an honest worker blamed for it. */
function repeatDelayMs({ state, now }: Turn, job: Job, chunk: Chunk): number {
  const endedAt = referenceResult(state, chunk)?.endedAt
  const differsInMetadata = comparesBytes(job) && Object.values(chunk.verdicts ?? {}).includes('yes')
  if (endedAt === undefined || (job.live.hasDelayedRepeat === true && !differsInMetadata)) return 0
  job.live.hasDelayedRepeat = true
  return Math.min(CLOCK_STEP_MS, endedAt + CLOCK_STEP_MS - now)
}

export function onReferenceDone(turn: Turn, id: AttemptId, outcome: ReferenceOutcome): void {
  const { self, signer, referenceRuns } = turn.state
  referenceRuns.delete(attemptKey(id))
  const found = findAttempt(turn.state, self, id)
  if (found === undefined) return
  const { job, chunk, attempt } = found
  attempt.endedAt = turn.now
  if (outcome.usage !== undefined) attempt.usage = outcome.usage
  if (!outcome.ok) {
    const isTooLarge = lackedMemory(turn, job, outcome.reason)
    if (referenceResult(turn.state, chunk) !== undefined) giveUpRepeat(turn, found, outcome.reason)
    else if (isAuditedHere(chunk)) giveUpAudit(turn, found, outcome.reason)
    else if (isTooLarge && !hasOwnChecker(job)) leaveToWorkers(turn, found, outcome.reason)
    else if (isTooLarge && mayRestart(found)) dropDispute(turn, found)
    else if (isRoutineColdCheck(job, chunk)) giveUpAudit(turn, found, outcome.reason)
    else onFailed(turn, found, outcome)
    return
  }
  const { value, files } = outcome
  const attestation = signAttestation(attestationOf(self, found, { value, exitCode: 0 }), signer)
  revealAttempt(attempt, id, { value, files, attestation })
  closeAdoption(chunk)
  turn.saveChunk(job, chunk)
  askForReveals(turn, job, chunk)
  reviewChunk(turn, job, chunk)
}

/** Its results were agreed before, and the app may fail only on this machine. */
function isRoutineColdCheck({ record }: Job, chunk: Chunk): boolean {
  return record.coldCheck?.chunk === chunk.index && attemptsIn(chunk, 'REVEALED').length > 0 && !resultsDiffer(chunk)
}

/** A failed repeat run shows nothing, so the first run decides the chunk. */
function giveUpRepeat(turn: Turn, found: AttemptContext, why: Reason): void {
  endAttempt(turn, found, 'FAILED', why)
  reviewChunk(turn, found.job, found.chunk)
}

/** True if the run failed for memory that only workers have. It is tried anyway, since many apps over-request. */
function lackedMemory({ state }: Turn, job: Job, why: Reason): boolean {
  const hadLess = job.needs.minMemoryMiB > (state.config.memoryMiB ?? Infinity)
  return why.code === 'MEMORY_EXCEEDED' && hadLess && !runsHere(state, job)
}

/** Bounds the runs of a chunk that keeps restarting; its app may be non-deterministic. */
const MAX_RECALLED_RUNS = 64

/** Not in adaptive jobs, where a restart would let a proven attacker escape its audit. */
function mayRestart({ job, chunk }: AttemptContext): boolean {
  const isDisputed = chunk.state === 'ACTIVE' && chunk.disputed
  return isDisputed && !isAdaptive(job) && attemptsIn(chunk, 'RECALLED').length < MAX_RECALLED_RUNS
}

/** A result checker compares all results with one, so votes cannot end a dispute. The chunk has new runs instead. */
function dropDispute(turn: Turn, { job, chunk }: AttemptContext): void {
  const why = reason('MEMORY_EXCEEDED', 'the coordinator has too little memory to tell which result is right')
  chunk.disputed = false
  for (const attempt of openAttempts(chunk)) endAttempt(turn, { job, chunk, attempt }, 'RECALLED', why)
  requeue(turn, job, chunk)
}

/** Disables reference runs for the job. Otherwise each wrong result would fail a chunk and penalize nobody. */
function leaveToWorkers(turn: Turn, found: AttemptContext, why: Reason): void {
  const { job } = found
  job.live.isTooLargeHere = true
  endAttempt(turn, found, 'RECALLED', why)
  turn.warn('the app needs more memory than there is here, so workers check each other', { job: job.record.id })
  for (const chunk of chunksAt(job, job.active)) {
    if (chunk.state !== 'ACTIVE' || chunk.audit !== 'trusted') continue
    chunk.audit = 'any'
    chunk.quorum = Math.max(chunk.quorum, plannedReplicas(job))
    requeue(turn, job, chunk)
    reviewChunk(turn, job, chunk)
  }
}

/** The coordinator could not run a check. A trusted peer's result then stands, and a cold check moves to a worker. */
function giveUpAudit(turn: Turn, found: AttemptContext, why: Reason): void {
  const { job, chunk } = found
  delete chunk.audit
  endAttempt(turn, found, 'FAILED', why)
  turn.warn(`a result could not be checked here: ${why.text}`, { job: job.record.id, chunk: chunk.index })
  reviewChunk(turn, job, chunk)
}
