import { Limiter } from '../../util/limits/limiter.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import type { ChunkResult } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import {
  type AssemblyChange,
  isBuiltin,
  type Submission,
  type JobSettings,
  type JobSpec,
  type JobSummary
} from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { predecessorGone, type Readiness } from '../../model/pipeline.ts'
import { inputPathOf } from '../../model/result-names.ts'
import type { BlobRef } from '../../model/services.ts'
import { jobEnded, jobFinal, type JobState } from '../../model/states.ts'
import { chunkTaskId } from '../../model/task.ts'
import { deadline } from '../../util/deadline.ts'
import { openAttempts } from '../attempt.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { jobDiskUsage } from '../io/content/job-content.ts'
import type { LogLine } from '../io/job-logs.ts'
import { planEgress, surveyPlaces } from '../io/buckets/egress.ts'
import { countChunks, countListed } from '../io/partition.ts'
import {
  requireUnusedId,
  resolveAssembly,
  resolveReplacementApp,
  resolveSettings,
  type AuthorizationCheck,
  type Submitter
} from '../io/submit.ts'
import { readOutputs } from '../io/content/output-list.ts'
import { grantContentAccess, markUploadsUsed } from '../io/content/user-content.ts'
import { newJob } from '../jobs.ts'
import { awaitedJobs } from '../predecessors.ts'
import { jobExpiresAt } from '../removal.ts'
import { JobCostCounter, type JobCosts } from '../reports/costs.ts'
import { explainJob, type Explanation } from '../reports/explain.ts'
import { type JobPlan, planOf } from '../reports/plan.ts'
import type { JobProfile } from '../reports/profile/job-profile.ts'
import { viewJob } from '../reports/views.ts'
import { type Chunk, chunksAt, type Job, type JobRecord } from '../job-state.ts'
import { requireAllResults } from '../open-jobs.ts'
import { COORDINATOR_DISK_FULL } from '../scheduling/filters.ts'
import { CHUNKS } from '../tables.ts'
import { type AttemptView, attemptViews, chunkProfile, type ChunkView, ChunkWatch, viewChunk } from './chunks.ts'
import { acceptedResults, idsOfChangedJobs, linesOfJob, viewsOfJob } from './job-feeds.ts'
import { type JobFiles, storedFiles } from './job-files.ts'
import { planReuse } from '../io/reuse.ts'
import { awaitedFault } from '../passing-faults.ts'
import type { AbortAfter } from '../../model/job.ts'
import { MAX_STOP_MS } from '../job-stop.ts'
import { JobChangeSignal } from './job-change-signal.ts'
import { recordForRequest, requireAffordable } from './job-requests.ts'
import type { AppChange } from '../../model/job.ts'

/** How long to wait for a pending receipt. */
const RECEIPT_TIMEOUT_MS = 60_000
/** Database size of a pending chunk. */
const CHUNK_BYTES = 256

/** Job stages in reverse order. RUNNING and STALLED alternate, so they share a stage. */
const STAGES = [
  ['DELIVERING'],
  ['ASSEMBLING'],
  ['SETTLING'],
  ['RUNNING', 'STALLED'],
  ['PARTITIONING'],
  ['SUBMITTED']
] as const

/** Job queries and commands. An id may be any unique prefix, with or without `j-`. */
export class JobAccess {
  readonly files: JobFiles
  readonly #io: CoordinatorIo
  /** weak cache of output lists, which can have millions of files and many readers */
  readonly #outputs = new WeakMap<JobRecord, WeakRef<readonly FileRef[]>>()
  readonly #outputMutex = createSemaphore(1)
  /** serializes submissions by id, so no job is created and removed during the unused-id check */
  readonly #submitLocks = new Limiter(1)

  constructor(io: CoordinatorIo) {
    this.#io = io
    this.files = storedFiles(io, this)
  }

  async submit(request: Submission, submitter?: Submitter): Promise<JobView> {
    const record = await recordForRequest(this.#io, request, submitter)
    submitter?.requireRight?.()
    const bytes = JSON.stringify(record.spec).length
    await this.#io.reserve.record(bytes, async () => {
      await this.#submitLocks.run(record.id, async () => await this.#begin(record))
    })
    return this.get(record.id)
  }

  /**
   * Throws what a submission would, as far as that is known before anything is uploaded.
   * @param needsFunds false for a request that may start no new job
   */
  async check(request: Submission, submitter: Submitter, needsFunds: boolean): Promise<void> {
    const record = await recordForRequest(this.#io, request, submitter)
    if (needsFunds) requireAffordable(this.#io, record)
  }

  async #begin(record: JobRecord): Promise<void> {
    // the existing job's removal may already be queued
    if (this.has(record.id)) return
    await requireUnusedId(this.#io, record.id)
    await this.#io.request({ kind: 'submit', record })
  }

  /**
   * Estimates a job's cost and duration. Validates like a submission, but stores and starts nothing.
   * @param chunks assumed chunk count for a custom partitioner, which a plan does not run
   */
  async plan(
    request: Submission,
    submitter: Submitter,
    chunks: number | undefined,
    signal: AbortSignal
  ): Promise<JobPlan> {
    const record = await recordForRequest(this.#io, request, submitter)
    const { inputFrom } = record.spec
    if (inputFrom !== undefined) {
      if (this.record(inputFrom)?.state !== 'COMPLETED')
        throw new NightshiftError('NS_E_JOB_STATE', `a plan needs the stored output of job ${inputFrom}`, {
          remedy: 'wait until it has completed, or plan with a sample as --input'
        })
      record.spec = { ...record.spec, source: await this.outputs(inputFrom) }
    }
    const { clock, state } = this.#io
    const startedAt = clock.now()
    const { input, ...found } = await surveyPlaces(this.#io, record, signal)
    const { hashes, ...counted }: Awaited<ReturnType<typeof countChunks>> =
      input === undefined || isBuiltin(record.spec.partitioner, 'params')
        ? await countChunks(this.#io, record, chunks, signal)
        : countListed(record.spec, input.files, chunks)
    const job = newJob(record)
    const reuse = await planReuse(this.#io, job, hashes, signal)
    const all = { ...counted, tookMs: clock.now() - startedAt }
    const count = all.count - (reuse?.chunks ?? 0)
    const { missing, ...plan } = planOf(state, job, { ...all, count }, clock.now())
    return {
      ...plan,
      chunks: all,
      ...(reuse && { reuse }),
      ...(input?.isInBucket === true && { egress: await planEgress(this.#io, record, input, plan.executions) }),
      ...(count === 0 ? { placed: true } : missing && { missing }),
      ...found,
      ...(found.refusal && { placed: false })
    }
  }

  ids(): Iterable<string> {
    return this.#io.state.jobs.keys()
  }

  get count(): number {
    return this.#io.state.jobs.size
  }

  submitted(id: string): { readonly user: string; readonly createdAt: number; readonly spec: JobSpec } {
    const { user, createdAt, spec } = this.#find(id).record
    return { user, createdAt, spec }
  }

  has(id: string): boolean {
    return this.#io.state.jobs.has(id)
  }

  /** The stored record, which is cheaper than a view. */
  record(id: string): Readonly<JobRecord> | undefined {
    return this.#io.state.jobs.get(id)?.record
  }

  summary(id: string): JobSummary | undefined {
    const record = this.record(id)
    if (record === undefined) return undefined
    const { user, state, createdAt, endedAt, spec } = record
    const reason = this.#io.state.waits?.get(id) ?? record.reason
    return { user, state, reason, createdAt, endedAt, after: spec.after }
  }

  /** Whether a job can start after this one, which has completed or was aborted. */
  async readinessAfter(id: string): Promise<Readiness> {
    const { state, canRetry } = this.record(id) ?? {}
    const remedy = canRetry && { remedy: `continue that job with "nightshift job retry ${id}", then retry this one` }
    return state === 'COMPLETED' ? {} : { error: { ...predecessorGone(id, 'was aborted'), ...remedy } }
  }

  /** When the job entered each state, in milliseconds. For a retried job, only the current state is known. */
  entered(id: string): Readonly<Partial<Record<JobState, number>>> {
    const { state, stateSince, times, createdAt, endedAt, spec } = this.#find(id).record
    // the start and the end are dates, which can differ from the steady clock of the other times
    const latest = jobEnded(state) ? (endedAt ?? stateSince) : stateSince
    const entered: Partial<Record<JobState, number>> = { [state]: latest }
    if ((times.FAILED ?? times.CANCELLED ?? times.COMPLETED) !== undefined) return entered
    let at = stateSince
    for (const stage of STAGES) {
      if (stage.every(name => name !== state && times[name] === undefined)) continue
      at -= stage.reduce((sum, name) => sum + (times[name] ?? 0), 0)
      entered[stage[0]] = Math.max(createdAt, Math.min(at, latest))
    }
    return spec.after === undefined ? { ...entered, SUBMITTED: createdAt } : entered
  }

  waiting(): readonly Readonly<JobRecord>[] {
    return [...this.#io.state.unfinishedJobs].flatMap(({ record }) => (record.isWaiting === true ? record : []))
  }

  async reportPredecessors(jobId: string, readiness: Readiness): Promise<void> {
    await this.#io.request({ kind: 'predecessors', jobId, readiness })
  }

  /** With `results`, it resolves once the job has ended. Otherwise the job may go on for as long as its tasks take. */
  async abort(id: string, user?: string, after: AbortAfter = 'results'): Promise<JobView> {
    const job = this.#find(id)
    await this.#io.request({ kind: 'abort', jobId: job.record.id, user, after })
    if (after === 'results')
      for await (const { state } of this.changes(id, deadline(2 * MAX_STOP_MS.results))) if (jobEnded(state)) break
    return this.#view(job)
  }

  async setPaused(jobId: string, isPaused: boolean, user?: string): Promise<void> {
    await this.#io.request({ kind: isPaused ? 'pause' : 'resume', jobId, user })
  }

  /** Gives the chunks that have not begun to another app. */
  async updateApp(id: string, app: AppChange, requireRight?: AuthorizationCheck): Promise<void> {
    const job = this.#find(id)
    const replacement = await resolveReplacementApp(this.#io, job, app)
    requireRight?.()
    if (replacement === undefined) return
    const update = { kind: 'update', jobId: job.record.id, update: { settings: {} }, replacement } as const
    const bytes = job.record.failed * CHUNK_BYTES + JSON.stringify([job.record.spec, replacement]).length
    await this.#io.reserve.record(bytes, async () => await this.#io.request(update))
  }

  async update(id: string, settings: JobSettings, requireRight?: AuthorizationCheck): Promise<void> {
    const job = this.#find(id)
    const { id: jobId, spec, failed } = job.record
    const update = await resolveSettings(this.#io, job, settings)
    requireRight?.()
    const bytes = failed * CHUNK_BYTES + JSON.stringify(spec).length
    await this.#io.reserve.record(bytes, async () => await this.#io.request({ kind: 'update', jobId, update }))
  }

  async remove(id: string): Promise<JobView> {
    const job = this.#find(id)
    const { id: jobId, user, spec, state } = job.record
    // a failed job has not been cleaned up, and cleanup after removal no longer knows its user
    if (jobEnded(state)) await markUploadsUsed(this.#io, user, spec.source, this.#io.clock.now())
    await this.#io.request({ kind: 'remove', jobId })
    return this.#view(job)
  }

  /** @param app a fixed app to run the remaining chunks; completed chunks are kept */
  async retry(
    id: string,
    app: AppChange = {},
    requireRight?: AuthorizationCheck,
    change: AssemblyChange & JobSettings = {},
    user?: string
  ): Promise<JobView> {
    const job = this.#find(id)
    const replacement = await resolveReplacementApp(this.#io, job, app, change)
    const assembly = await resolveAssembly(this.#io, job.record, change)
    const update = await resolveSettings(this.#io, job, change)
    requireRight?.()
    // a retry rewrites all remaining chunks, and the spec if it changes
    const written =
      (replacement ?? assembly ?? update.task) === undefined ? {} : { ...job.record.spec, ...replacement, assembly }
    const bytes = job.record.chunkCount * CHUNK_BYTES + JSON.stringify(written).length
    const retry = { kind: 'retry', jobId: job.record.id, user, replacement, assembly, update } as const
    await this.#io.reserve.record(bytes, async () => await this.#io.request(retry))
    return this.#view(job)
  }

  /** Attempts that are leased or being verified. */
  running(id: string): readonly RunningTask[] {
    const job = this.#find(id)
    return chunksAt(job, job.active).flatMap(chunk =>
      openAttempts(chunk).map(({ epoch, worker, state }) => ({
        id: chunkTaskId({ jobId: job.record.id, chunk: chunk.index }),
        chunk: chunk.index,
        attempt: epoch,
        worker,
        state
      }))
    )
  }

  async chunk(id: string, index: number): Promise<ChunkView> {
    return await viewChunk(this.#io, this.#find(id).record, index)
  }

  async profile(id: string): Promise<JobProfile> {
    return await chunkProfile(this.#io, this.#find(id))
  }

  /** Per-chunk progress, for repeated polling. */
  watchChunks(id: string): ChunkWatch {
    return new ChunkWatch(this.#io, this.#find(id))
  }

  /** All jobs, newest first. */
  list(): readonly JobView[] {
    return [...this.#io.state.jobs.values()]
      .sort((a, b) => b.record.createdAt - a.record.createdAt)
      .map(job => this.#view(job))
  }

  /** Adds each job's disk usage. Shared blobs count towards every job that uses them. */
  async withSizes(views: readonly JobView[]): Promise<readonly JobView[]> {
    await this.#io.flushed()
    const sized: JobView[] = []
    for (const view of views) {
      const record = this.#io.state.jobs.get(view.id)?.record
      if (record !== undefined) sized.push({ ...view, bytes: await jobDiskUsage(this.#io, record) })
    }
    return sized
  }

  get(id: string): JobView {
    return this.#view(this.#find(id))
  }

  /** Explains a job's state and breaks down its work and cost. */
  async explain(id: string): Promise<Explanation & { readonly costs: JobCosts }> {
    const job = this.#find(id)
    const counter = new JobCostCounter(this.#io.state.self)
    for await (const chunk of this.#chunks(job)) counter.add(chunk)
    return { ...explainJob(this.#io.state, job, this.#io.clock.now()), costs: counter.result() }
  }

  async outputs(id: string): Promise<readonly FileRef[]> {
    const { record } = this.#find(id)
    requireAllResults(record)
    return await this.#outputMutex(async () => {
      const known = this.#outputs.get(record)?.deref()
      if (known !== undefined) return known
      await this.#io.flushed()
      const isComplete = record.state === 'COMPLETED' && jobFinal(record)
      const found = await readOutputs(this.#io.store, record)
      if (isComplete) this.#outputs.set(record, new WeakRef(found))
      return found
    })
  }

  /** Lists the output and grants the job's user access to its files by hash. */
  async grantOutputs(id: string): Promise<readonly FileRef[]> {
    const files = await this.outputs(id)
    // the grant is missing if the user was an administrator at the time, or an earlier release ran the job
    await grantContentAccess(this.#io, this.#find(id).record, 'kept', files)
    return files
  }

  /**
   * A page of attempts and the total count.
   * @param state restricts both to attempts in this state
   */
  async attempts(
    id: string,
    { offset, limit, state }: { readonly offset: number; readonly limit: number; readonly state?: string | undefined },
    signal: AbortSignal
  ): Promise<{ readonly tasks: readonly AttemptView[]; readonly total: number }> {
    const tasks: AttemptView[] = []
    let total = 0
    const job = this.#find(id)
    for await (const chunk of this.#chunks(job)) {
      signal.throwIfAborted()
      for (const view of attemptViews(chunk)) {
        if (state !== undefined && view.state.toLowerCase() !== state.toLowerCase()) continue
        if (total >= offset && tasks.length < limit)
          tasks.push({ ...view, inputPath: inputPathOf(job.record.spec, chunk) })
        total++
      }
    }
    return { tasks, total }
  }

  /**
   * The receipt of a finished job. Waits for a pending one.
   * @throws NS_E_JOB_STATE, or NS_E_BLOB_MISSING on timeout
   */
  async receipt(id: string): Promise<BlobRef> {
    const { record } = this.#find(id)
    if (!jobEnded(record.state))
      throw new NightshiftError(
        'NS_E_JOB_STATE',
        `job ${record.id} is ${record.state}: its receipt is made when it has ended`
      )
    const timeout = deadline(RECEIPT_TIMEOUT_MS)
    const changeSignal = new JobChangeSignal(this.#io, record.id, timeout)
    try {
      while (record.receipt === undefined && record.receiptDue === true && !timeout.aborted) await changeSignal.next()
    } finally {
      changeSignal.stop()
    }
    if (record.receipt !== undefined) return record.receipt
    throw new NightshiftError('NS_E_BLOB_MISSING', `there is no receipt of job ${record.id} yet`, {
      remedy: 'try again, or check the coordinator log for the cause of the delay'
    })
  }

  /** The job now and after every change, until it has ended or `signal` aborts. */
  changes(id: string, signal: AbortSignal): AsyncIterable<JobView> {
    // look up eagerly, so that an unknown id fails the call rather than the first read
    const job = this.#find(id)
    return viewsOfJob(this.#io, job, () => this.#view(job), signal)
  }

  /** Calls `listener` with the id of each job that changes, until the returned function is called. */
  onChange(listener: (id: string) => void): () => void {
    return this.#io.changes.addForAll(listener)
  }

  /** Ids of jobs that change, a few times a second at most, until `signal` aborts. */
  changedJobs(signal: AbortSignal): AsyncGenerator<string> {
    return idsOfChangedJobs(this.#io, signal)
  }

  /**
   * Yields each accepted result until the job ends or `signal` aborts. A chunk repeats if its result is revoked and
   * replaced.
   */
  results(id: string, signal: AbortSignal): AsyncIterable<ChunkResult> {
    return acceptedResults(this.#io, this.#find(id), signal)
  }

  /** Log lines of a job; with `follow` new ones too, until the job has ended or `signal` aborts. */
  log(
    id: string,
    { chunk, follow }: { readonly chunk?: number; readonly follow: boolean },
    signal: AbortSignal
  ): AsyncIterable<LogLine> {
    return linesOfJob(this.#io, this.#find(id), line => chunk === undefined || line.chunk === chunk, follow, signal)
  }

  #view(job: Job): JobView {
    const step = this.#io.steps.view(job.record.id)
    const fault = jobEnded(job.record.state) ? undefined : awaitedFault(this.#io.state, job)
    const removedAt = jobExpiresAt(job.record, this.#io.state.config.keepJobsMs)
    const expires = removedAt !== undefined && !awaitedJobs(this.#io.state).has(job.record.id)
    return {
      ...(this.#io.isFull === true && job.record.state === 'RUNNING' ? { reason: COORDINATOR_DISK_FULL } : {}),
      ...viewJob(this.#io.state, job, this.#io.clock.now()),
      ...(fault === undefined ? {} : { reason: fault }),
      ...(step === undefined ? {} : { step }),
      ...(expires ? { removedAt } : {})
    }
  }

  /** Reads from the store, because decided chunks drop their attempts from memory. */
  #chunks({ record }: Job): AsyncIterable<Chunk> {
    return CHUNKS.values(this.#io.store, record.id)
  }

  #find(text: string): Job {
    const exact = this.#io.state.jobs.get(text)
    if (exact !== undefined) return exact
    const prefix = text.startsWith('j-') ? text : `j-${text}`
    const found = [...this.#io.state.jobs.values()].filter(job => job.record.id.startsWith(prefix))
    if (found.length > 1 && found.every(job => job.record.id !== prefix)) {
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `${text} matches ${found.length} job ids`, {
        remedy: 'use a longer prefix'
      })
    }
    const job = found.find(candidate => candidate.record.id === prefix) ?? found[0]
    if (job === undefined || prefix.length < 3)
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${text}`, {
        remedy: 'nightshift job list shows all jobs'
      })
    return job
  }
}

/** An open attempt. */
export interface RunningTask {
  readonly id: string
  readonly chunk: number
  readonly attempt: number
  readonly worker: string
  readonly state: string
}
