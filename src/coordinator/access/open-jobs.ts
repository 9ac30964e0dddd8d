import { ignoredFileTest } from '../../data/compare/rules.ts'
import type { AbortAfter } from '../../model/job.ts'
import type { AddedChunk, NewChunk, ResultPage } from '../../model/open-job.ts'
import { deadline } from '../../util/deadline.ts'
import { Limiter } from '../../util/limits/limiter.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import type { AuthorizationCheck } from '../io/submit.ts'
import { findJob } from '../jobs.ts'
import { openStateOf, requireStarted } from '../open-jobs.ts'
import { addNewChunks } from './added-chunks.ts'
import type { JobAccess } from './jobs.ts'
import { readResultPage } from './result-feed.ts'

/** How long new chunks wait for a job that is still starting. */
const START_TIMEOUT_MS = 30_000

/** The requests with which a script drives a job. They take its whole id. */
export class OpenJobAccess {
  readonly #io: CoordinatorIo
  readonly #jobs: JobAccess
  readonly #additions = new Limiter(1)

  constructor(io: CoordinatorIo, jobs: JobAccess) {
    this.#io = io
    this.#jobs = jobs
  }

  async add(id: string, chunks: readonly NewChunk[], requireRight: AuthorizationCheck): Promise<readonly AddedChunk[]> {
    const job = findJob(this.#io.state, id)
    openStateOf(job.record)
    // clients ask with no chunks before they upload any
    if (chunks.length === 0) requireStarted(job.record)
    if (job.task === undefined)
      for await (const _ of this.#jobs.changes(id, deadline(START_TIMEOUT_MS))) if (job.task !== undefined) break
    requireStarted(job.record)
    return await this.#additions.run(id, async () => await addNewChunks(this.#io, job, chunks, requireRight))
  }

  /** Like the assembler, the reader gets no file that the app leaves out of verification. */
  async results(id: string, after: number | undefined, waiting: AbortSignal): Promise<ResultPage> {
    const { record } = findJob(this.#io.state, id)
    const page = await readResultPage(this.#io, record, after, waiting)
    const isIgnored = ignoredFileTest(record.spec)
    const events = page.events.map(it => ({ ...it, files: it.files.filter(({ path }) => !isIgnored?.(path)) }))
    return { ...page, events }
  }

  async consume(jobId: string, cursor: number): Promise<void> {
    await this.#io.request({ kind: 'consume', jobId, cursor })
  }

  async close(jobId: string, user: string): Promise<void> {
    await this.#io.request({ kind: 'close', jobId, user })
  }

  async finish(jobId: string, user: string, after?: AbortAfter): Promise<void> {
    await this.#io.request({ kind: 'finish', jobId, user, after })
  }
}
