import pLimit from 'p-limit'
import { Limiter } from '../../limits/limiter.ts'
import type { ChunkResult } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { AssemblyChange, Submission, JobSpec, JobView } from '../../model/job.ts'
import type { BlobRef } from '../../model/services.ts'
import { jobEnded, type JobState } from '../../model/states.ts'
import { chunkTaskId } from '../../model/task.ts'
import { deadline } from '../../util/deadline.ts'
import { openAttempts } from '../attempt.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { bytesOf } from '../io/content/job-content.ts'
import type { LogLine } from '../io/job-logs.ts'
import { countChunks } from '../io/partition.ts'
import {
  requireUnusedId,
  resolveAssembly,
  resolveJobRequest,
  resolveMendedApp,
  type RequireRight,
  type Submitter
} from '../io/submit.ts'
import { readOutputs } from '../io/content/output-list.ts'
import { noteShown, noteUploadsUsed } from '../io/content/user-content.ts'
import { newJob } from '../jobs.ts'
import { keptUntil } from '../removal.ts'
import { JobCostCounter, type JobCosts } from '../reports/costs.ts'
import { explainJob, type Explanation } from '../reports/explain.ts'
import { type JobPlan, planOf } from '../reports/plan.ts'
import type { JobProfile } from '../reports/profile/job-profile.ts'
import { viewJob } from '../reports/views.ts'
import { type Chunk, chunksAt, type Job, type JobRecord } from '../job-state.ts'
import { FULL } from '../scheduling/filters.ts'
import { CHUNKS } from '../tables.ts'
import { type AttemptView, attemptViews, chunkProfile, type ChunkView, ChunkWatch, viewChunk } from './chunks.ts'
import { acceptedResults, idsOfChangedJobs, JobNews, linesOfJob, viewsOfJob } from './job-feeds.ts'

/** Longest time to wait for a receipt that is being made, milliseconds. */
const RECEIPT_MS = 60_000
/** What a chunk that waits takes in the database. */
const CHUNK_BYTES = 256

/** The states that a job goes through, last first; one that stalls comes back. */
const STAGES = [
  ['DELIVERING'],
  ['ASSEMBLING'],
  ['SETTLING'],
  ['RUNNING', 'STALLED'],
  ['PARTITIONING'],
  ['SUBMITTED']
] as const

/** Jobs. An id may be shortened to any unique beginning, with or without `j-`. */
export class JobAccess {
  readonly #io: CoordinatorIo
  /** output of jobs, as long as somebody has it: it may have millions of files, and many readers */
  readonly #outputs = new WeakMap<JobRecord, WeakRef<readonly FileRef[]>>()
  readonly #oneByOne = pLimit(1)
  /** by id: no job may come and go while that of another is looked up */
  readonly #beginnings = new Limiter(1)

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  async submit(request: Submission, submitter?: Submitter): Promise<JobView> {
    const record = await resolveJobRequest(this.#io, request, submitter)
    submitter?.requireRight?.()
    const { reserve } = this.#io
    const bytes = JSON.stringify(record.spec).length
    await reserve.record(bytes, async () => {
      await this.#beginnings.run(record.id, async () => await this.#begin(record))
    })
    return this.get(record.id)
  }

  async #begin(record: JobRecord): Promise<void> {
    // the removal of one that is there may wait for its turn already
    if (this.has(record.id)) return
    await requireUnusedId(this.#io, record.id)
    await this.#io.request({ kind: 'submit', record })
  }

  /**
   * Tells what a job would cost and take. It is checked as at a submission; nothing is stored or started.
   * @param chunks how many chunks to assume where the partitioner is a block, which is not run for a plan
   */
  async plan(
    request: Submission,
    submitter: Submitter,
    chunks: number | undefined,
    signal: AbortSignal
  ): Promise<JobPlan> {
    const record = await resolveJobRequest(this.#io, request, submitter)
    const { clock, state } = this.#io
    const startedAt = clock.now()
    const counted = await countChunks(this.#io, record, chunks, signal)
    return planOf(state, newJob(record), { ...counted, tookMs: clock.now() - startedAt }, clock.now())
  }

  ids(): Iterable<string> {
    return this.#io.state.jobs.keys()
  }

  get count(): number {
    return this.#io.state.jobs.size
  }

  /** Who submitted a job, and what. */
  submitted(id: string): { readonly user: string; readonly createdAt: number; readonly spec: JobSpec } {
    const { user, createdAt, spec } = this.#find(id).record
    return { user, createdAt, spec }
  }

  /** Whether there is a job with exactly this id. */
  has(id: string): boolean {
    return this.#io.state.jobs.has(id)
  }

  /** What is stored of a job, without the cost of a view; undefined when there is none. */
  record(id: string): Readonly<JobRecord> | undefined {
    return this.#io.state.jobs.get(id)?.record
  }

  /** When the job came into each state, milliseconds. Of one that was retried only the last time is known. */
  entered(id: string): Readonly<Partial<Record<JobState, number>>> {
    const { state, stateSince, times } = this.#find(id).record
    const entered: Partial<Record<JobState, number>> = { [state]: stateSince }
    if (times.FAILED !== undefined) return entered
    let at = stateSince
    for (const stage of STAGES) {
      if (stage.every(name => name !== state && times[name] === undefined)) continue
      at -= stage.reduce((sum, name) => sum + (times[name] ?? 0), 0)
      entered[stage[0]] = at
    }
    return entered
  }

  async abort(id: string): Promise<JobView> {
    const job = this.#find(id)
    await this.#io.request({ kind: 'abort', jobId: job.record.id })
    return this.#view(job)
  }

  /** Removes a job that has ended, with its output. */
  async remove(id: string): Promise<JobView> {
    const job = this.#find(id)
    const { id: jobId, user, spec, state } = job.record
    // a failed job had no clean-up, and that after its removal does not know whose it was
    if (jobEnded(state)) await noteUploadsUsed(this.#io, user, spec.source, this.#io.clock.now())
    await this.#io.request({ kind: 'remove', jobId })
    return this.#view(job)
  }

  /** @param app name of a mended app, which runs what is left of the job; chunks that are done are kept */
  async retry(id: string, app?: string, requireRight?: RequireRight, change: AssemblyChange = {}): Promise<JobView> {
    const job = this.#find(id)
    const mended = app === undefined ? undefined : await resolveMendedApp(this.#io, job, app)
    const assembly = await resolveAssembly(this.#io, job.record, change)
    requireRight?.()
    // all chunks that are left are written again, and the specification if it changes
    const written = (mended ?? assembly) === undefined ? {} : { ...job.record.spec, ...mended, assembly }
    const bytes = job.record.chunkCount * CHUNK_BYTES + JSON.stringify(written).length
    const retry = { kind: 'retry', jobId: job.record.id, mended, assembly } as const
    await this.#io.reserve.record(bytes, async () => await this.#io.request(retry))
    return this.#view(job)
  }

  /** Attempts that workers have at the moment, or whose results are being checked. */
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

  /** What the app was given as one chunk, and what came of it. */
  async chunk(id: string, index: number): Promise<ChunkView> {
    return await viewChunk(this.#io, this.#find(id).record, index)
  }

  async profile(id: string): Promise<JobProfile> {
    return await chunkProfile(this.#io, this.#find(id))
  }

  /** How far each chunk is, for somebody who looks again and again. */
  watchChunks(id: string): ChunkWatch {
    return new ChunkWatch(this.#io, this.#find(id))
  }

  /** All jobs, newest first. */
  list(): readonly JobView[] {
    return [...this.#io.state.jobs.values()]
      .sort((a, b) => b.record.createdAt - a.record.createdAt)
      .map(job => this.#view(job))
  }

  /** Adds the bytes that each job takes on the disk. Content that jobs share counts for each of them. */
  async withSizes(views: readonly JobView[]): Promise<readonly JobView[]> {
    await this.#io.flushed()
    const sized: JobView[] = []
    for (const view of views) {
      const record = this.#io.state.jobs.get(view.id)?.record
      if (record !== undefined) sized.push({ ...view, bytes: await bytesOf(this.#io, record) })
    }
    return sized
  }

  get(id: string): JobView {
    return this.#view(this.#find(id))
  }

  /** Tells why a job is where it is, and where its work and money went. */
  async explain(id: string): Promise<Explanation & { readonly costs: JobCosts }> {
    const job = this.#find(id)
    const counter = new JobCostCounter(this.#io.state.self)
    for await (const chunk of this.#chunks(job)) counter.add(chunk)
    return { ...explainJob(this.#io.state, job, this.#io.clock.now()), costs: counter.result() }
  }

  async outputs(id: string): Promise<readonly FileRef[]> {
    const { record } = this.#find(id)
    return await this.#oneByOne(async () => {
      const known = this.#outputs.get(record)?.deref()
      if (known !== undefined) return known
      await this.#io.flushed()
      const isComplete = record.state === 'COMPLETED'
      const found = await readOutputs(this.#io.store, record)
      if (isComplete) this.#outputs.set(record, new WeakRef(found))
      return found
    })
  }

  /** The output, for a user who may then ask for its files by their hashes. */
  async shownOutputs(id: string): Promise<readonly FileRef[]> {
    const files = await this.outputs(id)
    // not yet noted where its user was an administrator then, or an earlier version made it
    await noteShown(this.#io, this.#find(id).record, 'kept', files)
    return files
  }

  /**
   * A page of the attempts, and how many there are in all.
   * @param state counts and lists only attempts in this state
   */
  async attempts(
    id: string,
    { offset, limit, state }: { readonly offset: number; readonly limit: number; readonly state?: string | undefined },
    signal: AbortSignal
  ): Promise<{ readonly tasks: readonly AttemptView[]; readonly total: number }> {
    const tasks: AttemptView[] = []
    let total = 0
    for await (const chunk of this.#chunks(this.#find(id))) {
      signal.throwIfAborted()
      for (const view of attemptViews(chunk)) {
        if (state !== undefined && view.state.toLowerCase() !== state.toLowerCase()) continue
        if (total >= offset && tasks.length < limit) tasks.push(view)
        total++
      }
    }
    return { tasks, total }
  }

  /**
   * The receipt of an ended job. A receipt that is being made is waited for.
   * @throws NS_E_JOB_STATE, or NS_E_BLOB_MISSING when it takes too long
   */
  async receipt(id: string): Promise<BlobRef> {
    const { record } = this.#find(id)
    if (!jobEnded(record.state))
      throw new NightshiftError(
        'NS_E_JOB_STATE',
        `job ${record.id} is ${record.state}: its receipt is made when it has ended`
      )
    const tooLong = deadline(RECEIPT_MS)
    const news = new JobNews(this.#io, record.id, tooLong)
    try {
      while (record.receipt === undefined && record.receiptDue === true && !tooLong.aborted) await news.next()
    } finally {
      news.stop()
    }
    if (record.receipt !== undefined) return record.receipt
    throw new NightshiftError('NS_E_BLOB_MISSING', `there is no receipt of job ${record.id} yet`, {
      remedy: 'ask again; the log of the coordinator says why it takes so long'
    })
  }

  /** The job now and after every change, until it has ended or `signal` aborts. */
  changes(id: string, signal: AbortSignal): AsyncIterable<JobView> {
    // found here, so that an unknown id is an error of the call and not of the first read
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
   * The result of each chunk once it is accepted, until the job has ended or `signal` aborts. A chunk comes again when
   * its result was revoked and it has another.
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
    const removedAt = keptUntil(job.record, this.#io.state.config.keepJobsMs)
    return {
      ...(this.#io.isFull === true && job.record.state === 'RUNNING' ? { reason: FULL } : {}),
      ...viewJob(this.#io.state, job, this.#io.clock.now()),
      ...(step === undefined ? {} : { step }),
      ...(removedAt === undefined ? {} : { removedAt })
    }
  }

  /** Stored chunks have all their attempts; in memory a decided chunk has none. */
  #chunks({ record }: Job): AsyncIterable<Chunk> {
    return CHUNKS.values(this.#io.store, record.id)
  }

  #find(text: string): Job {
    const exact = this.#io.state.jobs.get(text)
    if (exact !== undefined) return exact
    const prefix = text.startsWith('j-') ? text : `j-${text}`
    const found = [...this.#io.state.jobs.values()].filter(job => job.record.id.startsWith(prefix))
    if (found.length > 1 && found.every(job => job.record.id !== prefix)) {
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `${text} is the beginning of ${found.length} job ids`, {
        remedy: 'give more of the id'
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

/** An attempt that is not over. */
export interface RunningTask {
  readonly id: string
  readonly chunk: number
  readonly attempt: number
  readonly worker: string
  readonly state: string
}
