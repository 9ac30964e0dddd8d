import { runsCommands } from '../model/command-results.ts'
import { unmatchedChecksError } from '../model/job-comparison.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { type ChunkRef, hasProvisionalKey } from '../model/pending-hash.ts'
import { predecessorPending, type Readiness } from '../model/pipeline.ts'
import { Median } from '../util/median.ts'
import { policyOf } from '../verification/worker-reputation.ts'
import { reviewEarlyFailure } from './verification/pipeline/early-failure.ts'
import type { CoordinatorEvent, FetchedInput } from './events.ts'
import { continueIngest } from './ingest.ts'
import { appTerms } from './job-app.ts'
import { abortJob, failJob, setState } from './job-end.ts'
import { checkFunds } from './billing/funds.ts'
import { settleJob } from './billing/settlement.ts'
import { firstQuorum } from './scheduling/attempts.ts'
import { expectHosts } from './verification/collusion/missing-hosts.ts'
import { learnFromEarlierJobs } from './scheduling/work-left.ts'
import { isJobRunning, type Job, type JobRecord, newChunk, takesChunks } from './job-state.ts'
import type { CoordinatorState } from './state.ts'
import { CHUNKS, JOB_SPECS, TASK_SPECS } from './tables.ts'
import type { Turn } from './turn.ts'
import { RunningHolds } from './running-holds.ts'
import { newLiveState } from './live-state.ts'
import { discardReused, noteSharedSeed } from './reuse/adopt.ts'
import { indexChunks } from './job-counts.ts'
import { reviewClaims } from './billing/back-pay.ts'
import { noteLeftOut } from './job-stop.ts'
import { brokenCheckerError } from './verification/pipeline/result-checks.ts'

/**
 * Starts a job. Funds are taken as chunks are leased. Idempotent, so a client can resubmit after an outage.
 * @throws NS_E_FUNDS if the user has no funds, NS_E_TOO_OFTEN if rate-limited
 */
export function submitJob(turn: Turn, record: JobRecord): void {
  const { state } = turn
  if (state.jobs.has(record.id)) return
  const job = newJob(record)
  learnFromEarlierJobs(state, job)
  checkFunds(turn, job)
  enforceJobRateLimit(turn, record.user)
  noteSharedSeed(turn, record)
  record.startedAt = turn.now
  record.events = 0
  if (record.spec.config.open === true)
    record.open = { cursor: 0, firstEvent: 0, released: 0, lastReleased: -1, bytes: 0, releasedBytes: 0 }
  state.jobs.set(record.id, job)
  state.unfinishedJobs.add(job)
  turn.write(JOB_SPECS.put(record.id, record.spec))
  startJob(turn, job)
}

function enforceJobRateLimit({ state, now }: Turn, user: string): void {
  if (user === state.config.user) return
  if (state.newJobs.of(user, now).tryTake(now)) return
  const { perSecond, burst } = LIMITS.memberJobRate
  const everySeconds = 1 / perSecond
  throw new NightshiftError('NS_E_TOO_OFTEN', `a user may begin ${burst} jobs, and then one every ${everySeconds} s`, {
    remedy: `wait ${everySeconds} seconds, or send more input with each job`
  })
}

/** Takes the first step that is left: waiting for predecessors, fetching the input, or partitioning. */
export function startJob(turn: Turn, job: Job): void {
  const { after = [], inputFrom, dataSource, source } = job.record.spec
  if (job.record.isWaiting === true) {
    job.record.reason = predecessorPending(after[0] ?? '')
    turn.saveJob(job)
    return
  }
  if ((inputFrom ?? dataSource) !== undefined && source.length === 0) {
    turn.saveJob(job)
    turn.effect({ kind: 'fetch-input', jobId: job.record.id })
    return
  }
  setState(turn, job, 'PARTITIONING')
  restartPartition(turn, job)
}

/** Starts a waiting job, notes why it still waits, or aborts it if it can never start. */
export function onPredecessors(turn: Turn, job: Job, { waiting, error }: Readiness): void {
  const { record } = job
  if (record.state !== 'SUBMITTED' || record.isWaiting !== true) return
  if (error !== undefined) abortJob(turn, job, error)
  else if (waiting !== undefined) {
    record.reason = waiting
    turn.saveJob(job)
  } else {
    delete record.isWaiting
    delete record.reason
    // The wait counts neither towards the job's timeout nor as one of its stages.
    record.startedAt = turn.now
    record.stateSince = turn.now
    if (record.pausedAt !== undefined) record.pausedAt = turn.now
    startJob(turn, job)
  }
}

export function onInputFetched(turn: Turn, job: Job, { files, direct, notice, warnings = [] }: FetchedInput): void {
  const { record } = job
  if (record.state !== 'SUBMITTED') return
  if (direct !== undefined) record.direct = direct
  if (notice !== undefined) record.dataPathNotice = notice
  if (warnings.length > 0) record.inputWarnings = warnings
  record.spec = { ...record.spec, source: files }
  turn.write(JOB_SPECS.put(record.id, record.spec))
  startJob(turn, job)
}

export function onDestinationChecked(turn: Turn, job: Job, warnings: readonly string[]): void {
  job.record.destinationWarnings = warnings
  turn.saveJob(job)
}

export function addChunks(
  turn: Turn,
  job: Job,
  { run, first, inputs }: { readonly run: number; readonly first: number; readonly inputs: readonly ChunkRef[] }
): void {
  if (job.record.state !== 'PARTITIONING' || run !== job.partitions) return
  for (const [i, input] of inputs.entries()) {
    const before = job.chunks[first + i - 1]?.input
    // consecutive identical chunks share one reference
    const isSame = input.origin === undefined && before?.sha256 === input.sha256 && before.file === input.file
    const chunk = newChunk(first + i, isSame ? before : input, firstQuorum(job))
    job.chunks[chunk.index] = chunk
    turn.saveChunk(job, chunk)
  }
  job.record.chunkCount = job.chunks.length
}

export function startRunning(
  turn: Turn,
  job: Job,
  { run, task, revisions = 0, notReused, usualBytes, warnings = [] }: Extract<CoordinatorEvent, { kind: 'partitioned' }>
): void {
  if (job.record.state !== 'PARTITIONING' || run !== job.partitions) return
  // an update has overtaken the task spec
  if (revisions !== (job.record.spec.revisions?.length ?? 0)) return restartPartition(turn, job)
  job.task = { ref: task }
  if (usualBytes !== undefined) job.record.usualBytes = usualBytes
  if (warnings.length > 0) job.record.partitionerWarnings = warnings
  turn.write(TASK_SPECS.put(job.record.id, task))
  if (notReused !== undefined) {
    job.record.notReused = notReused
    indexChunks(job)
  }
  continueIngest(turn, job)
  expectHosts(turn, job)
  setState(turn, job, 'RUNNING')
  reviewClaims(turn, job)
}

/** Settles payment and starts assembly once no chunk is left to verify. */
export function advanceJob(turn: Turn, job: Job): void {
  const { record } = job
  if (!isJobRunning(job)) return
  reviewEarlyFailure(turn, job)
  const brokenChecker = brokenCheckerError(job)
  if (brokenChecker !== undefined) return failJob(turn, job, brokenChecker)
  const isFinishing = record.stopping?.finish !== undefined
  const isDone = record.verified + record.failed === record.chunkCount && !takesChunks(record)
  if (!(isFinishing ? job.active.size === 0 : isDone) || job.late.size > 0) return
  if (record.doubted !== undefined) return
  // the receipt names the input by its hash
  if (isDone && record.spec.source.some(hasProvisionalKey)) return
  if (!isFinishing && record.failed > 0 && (!record.spec.config.allowPartial || record.verified === 0)) {
    const failed = job.firstFailed
    failJob(turn, job, {
      ...failed?.error,
      code: 'NS_E_CHUNK_FAILED',
      message:
        `${record.failed} of ${record.chunkCount} chunks failed; ` +
        `chunk ${failed?.index ?? 0}: ${failed?.error?.message ?? 'no reason'}`,
      remedy: failed?.error?.remedy ?? `nightshift job logs ${record.id}`
    })
    return
  }
  // A `map` may consist of several jobs, so its client decides.
  if ((record.unmatchedChecks?.length ?? 0) > 0 && !runsCommands(record.spec.app.manifest))
    return failJob(turn, job, unmatchedChecksError(record.unmatchedChecks ?? []))
  if (isFinishing) noteLeftOut(job)
  if (record.state === 'STALLED') setState(turn, job, 'RUNNING')
  setState(turn, job, 'SETTLING')
  settleJob(turn, job)
  // assembly overwrites any list from before a retry
  record.outputs = 0
  setState(turn, job, 'ASSEMBLING')
  turn.effect({ kind: 'assemble', jobId: record.id })
}

/** Discards any partial partitioning and starts over. */
export function restartPartition(turn: Turn, job: Job): void {
  discardReused(turn, job)
  for (const chunk of job.chunks) turn.write(CHUNKS.delete([job.record.id, chunk.index]))
  job.chunks = []
  job.record.chunkCount = 0
  turn.saveJob(job)
  turn.effect({ kind: 'partition', jobId: job.record.id, run: ++job.partitions })
}

export function findJob(state: CoordinatorState, id: string): Job {
  const job = state.jobs.get(id)
  if (job === undefined) {
    throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${id}`, {
      remedy: 'nightshift job list shows all jobs'
    })
  }
  return job
}

export function newJob(record: JobRecord): Job {
  return {
    record,
    live: newLiveState(),
    ...appTerms(record),
    policy: policyOf(record.spec.config.confidence),
    chunks: [],
    partitions: 0,
    freshFrom: 0,
    reusedAhead: new Set(),
    needsAttempt: new Set(),
    active: new Set(),
    unpaid: new Set(),
    late: new Set(),
    owed: 0n,
    runningHolds: new RunningHolds(),
    ownOverflow: new Map(),
    paidChunks: new Map(),
    doubtedChunks: new Set(),
    roundNumber: 0,
    announcedMs: 0,
    nextRoundAt: 0,
    askedAt: -Infinity,
    avoidance: { since: 0, failedRounds: 0, verified: 0 },
    durations: new Median(31, record.runMs),
    recentDone: []
  }
}
