import type { Static } from '@sinclair/typebox'
import type { ChunkView } from '../../coordinator/access/chunks.ts'
import type { JobCosts } from '../../coordinator/reports/costs.ts'
import type { Explanation } from '../../coordinator/reports/explain.ts'
import type { JobPlan } from '../../coordinator/reports/plan.ts'
import type { JobOutputFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { ResultFileRef } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import type { AbortAfter, AssemblyChange, JobSettings, JobUpdate } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import type { PredecessorReport } from '../../model/pipeline.ts'
import { chunkTaskId, JOB_ID_PATTERN } from '../../model/ids.ts'
import { LIST_BUDGET_BYTES } from './response-budget.ts'
import type { ApiClient } from './api-client.ts'
import type { JobInput, PlanInput } from '../../api/routes/job-schemas.ts'
import type { PartialResult } from '../../model/partial-result.ts'
import type { AddedChunk, NewChunk } from '../../model/open-job.ts'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import type { BlockKind } from '../../model/block.ts'
import { pick } from '../../util/pick.ts'

export const LIST_PAGE_SIZE = 500

/** The body of `POST /v1/computing/jobs`. */
export type JobRequest = Static<typeof JobInput>

/** The response fields used here. */
interface Reply {
  readonly job: { readonly id: string; readonly run: JobView | null }
}
interface JobPage {
  readonly data: readonly Reply['job'][]
  readonly pagination: { readonly hasNext: boolean }
}

interface Listing {
  readonly results: readonly (Omit<ResultFileRef & JobOutputFile, 'path' | 'size'> & Record<'name' | 'size', string>)[]
}

function filesIn({ results }: Listing, withModes: boolean): readonly (ResultFileRef & JobOutputFile)[] {
  return results.map(({ name, size, sha256, changed, isExecutable }) => ({
    path: checkRelativePath(name),
    size: Number(size),
    sha256,
    ...(changed === true ? { changed } : {}),
    ...(withModes && isExecutable === true ? { isExecutable } : {})
  }))
}

const pathOf = (id: string, rest = ''): string => `/v1/computing/jobs/${encodeURIComponent(id)}${rest}`

/** Job IDs end up in directory names and suggested shell commands, so they must be validated. */
function checkId(id: unknown): void {
  if (typeof id === 'string' && JOB_ID_PATTERN.test(id)) return
  throw new NightshiftError('NS_E_PROTOCOL', `the coordinator returned an invalid job ID: ${JSON.stringify(id)}`)
}

/** Returns the job's run. Throws for a draft, which has none yet. */
function requireStarted({ job: { id, run } }: Reply): JobView {
  if (run !== null) {
    checkId(run.id)
    return run
  }
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} was created, but not run yet`, {
    remedy: 'start it from the client that created it'
  })
}

/** The jobs API. An ID may be shortened to any unique prefix. */
export class Jobs {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  /** Creates and starts a job. Set `jobId` to make the request idempotent. */
  async submit(request: JobRequest): Promise<JobView> {
    return requireStarted(await this.#client.post<Reply>('/v1/computing/jobs', { ...request, run: true }))
  }

  /**
   * Throws what the coordinator would answer to the request, before anything is uploaded for it.
   * @param blocks those of the job that are not pushed yet
   */
  async check(request: JobRequest, blocks: Iterable<readonly [BlockKind, BlockDirectory]>): Promise<void> {
    const unsent = Array.from(blocks, ([kind, { block }]) => [kind, pick(block, ['manifest', 'paramsSchema'])] as const)
    await this.#client.post('/v1/computing/jobs/check', { ...request, unsent: Object.fromEntries(unsent) })
  }

  /** Starts an open job, or finds the user's one of this name. */
  async open(request: JobRequest): Promise<JobView> {
    return requireStarted(await this.#client.post<Reply>('/v1/computing/jobs/open', request))
  }

  /** Adds all of these chunks that an open job lacks, or none. */
  async add(id: string, chunks: readonly NewChunk[]): Promise<readonly AddedChunk[]> {
    return (await this.#steer<{ readonly chunks: readonly AddedChunk[] }>(id, 'chunks', { chunks })).chunks
  }

  /** Stores the cursor of an open job. The results before it may be released. */
  async consume(id: string, cursor: number): Promise<void> {
    await this.#steer(id, 'consume', { cursor })
  }

  /** Tells an open job that no more chunks come. */
  async close(id: string): Promise<JobView> {
    return requireStarted(await this.#steer(id, 'close'))
  }

  /**
   * Has a job start nothing new, and complete with what is computed.
   * @param after what it still waits for; default `checks`
   */
  async finish(id: string, after: AbortAfter = 'checks'): Promise<JobView> {
    return requireStarted(await this.#steer(id, `finish?after=${after}`))
  }

  /** Checks that a job could follow these, and reports what it would wait for. */
  async predecessors(after: readonly string[]): Promise<PredecessorReport> {
    return await this.#client.post('/v1/computing/jobs/predecessors', { after })
  }

  /** Estimates a job's cost and duration without starting it. */
  async plan(request: Static<typeof PlanInput>): Promise<JobPlan> {
    return await this.#client.post('/v1/computing/jobs/plan', request)
  }

  async get(id: string): Promise<JobView> {
    return requireStarted(await this.#client.get<Reply>(pathOf(id)))
  }

  /** Lists started jobs, newest first. */
  async list({ sizes = false, limit = Infinity }: { readonly sizes?: boolean; readonly limit?: number } = {}): Promise<
    readonly JobView[]
  > {
    const found: JobView[] = []
    const budget = this.#client.room(LIST_BUDGET_BYTES)
    // If drafts leave the first page short, continue with full pages.
    for (let [offset, size] = [0, Math.min(LIST_PAGE_SIZE, limit)]; ; offset += size, size = LIST_PAGE_SIZE) {
      const { data, pagination } = await this.#client.get<JobPage>(
        `/v1/computing/jobs?offset=${offset}&limit=${size}&sizes=${sizes}&brief=true`,
        budget
      )
      for (const { run } of data) if (run !== null) found.push(run)
      if (!pagination.hasNext || found.length >= limit) return found.slice(0, limit)
    }
  }

  /**
   * Lists a completed job's output. Names are validated: callers use them as paths, and the coordinator may be
   * untrusted.
   * @param options `withModes` marks executable files; the plain list can be the `files` of another job
   * @throws NS_E_PATH_UNSAFE on path traversal
   */
  async outputs(id: string, { withModes = false } = {}): Promise<readonly (ResultFileRef & JobOutputFile)[]> {
    const path = pathOf(id, '/results?links=false')
    return filesIn(await this.#client.get<Listing>(path, this.#client.room(LIST_BUDGET_BYTES)), withModes)
  }

  /** Has the coordinator assemble what a job has finished so far. Names are validated as in `outputs`. */
  async partial(id: string): Promise<PartialResult> {
    const { results, ...rest } = await this.#steer<Listing & Omit<PartialResult, 'files'>>(
      id,
      'partial-results?links=false'
    )
    return { ...rest, files: filesIn({ results }, true) }
  }

  /** Explains a job's state, with a breakdown of time and cost. */
  async explain(id: string): Promise<Explanation & { readonly costs?: JobCosts }> {
    return await this.#client.get(pathOf(id, '/explain'))
  }

  async chunk(id: string, index: number): Promise<ChunkView> {
    const view = await this.#client.get<ChunkView>(pathOf(id, `/chunks/${index}`))
    const { jobId } = view
    checkId(jobId)
    // "app test" passes these IDs to a local sandbox.
    const environment = { ...view.environment, jobId, taskId: chunkTaskId({ jobId, chunk: index }) }
    // The chunk number becomes a directory name, so ignore the one in the response.
    return { ...view, environment, chunk: index }
  }

  /**
   * Aborts a job and releases its unspent budget.
   * @param after what the job still waits for
   */
  async abort(id: string, after?: AbortAfter): Promise<JobView> {
    await this.#client.post(pathOf(id, after === undefined ? '/abort' : `/abort?after=${after}`))
    return await this.get(id)
  }

  /** Changes the settings of an unfinished job. */
  async update(id: string, settings: JobUpdate): Promise<JobView> {
    return requireStarted(await this.#steer(id, 'update', settings))
  }

  /** Lets running work finish, and starts nothing new until `resume`. */
  async pause(id: string): Promise<JobView> {
    return requireStarted(await this.#steer(id, 'pause'))
  }

  async resume(id: string): Promise<JobView> {
    return requireStarted(await this.#steer(id, 'resume'))
  }

  async #steer<T>(id: string, action: string, body?: object): Promise<T> {
    return await this.#client.post<T>(pathOf(id, `/${action}`), body, this.#client.room(LIST_BUDGET_BYTES))
  }

  /** Continues a failed, aborted or partial job, optionally with another app, assembler or settings. */
  async retry(id: string, app?: string, change: AssemblyChange & JobSettings = {}): Promise<JobView> {
    return requireStarted(await this.#client.post<Reply>(pathOf(id, '/retry'), { ...change, app }))
  }

  /** Removes a job that has ended, with its output. */
  async remove(id: string): Promise<void> {
    await this.#client.delete(pathOf(id))
  }
}

/** The part of `Nightshift` needed to submit and follow jobs. */
export interface JobClient extends ApiClient {
  readonly jobs: Jobs
  readonly reconnect: () => Promise<JobClient>
  within(signal: AbortSignal): JobClient
}
