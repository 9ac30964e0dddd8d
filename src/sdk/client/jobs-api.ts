import type { Static } from '@sinclair/typebox'
import type { ChunkView } from '../../coordinator/access/chunks.ts'
import type { JobCosts } from '../../coordinator/reports/costs.ts'
import type { Explanation } from '../../coordinator/reports/explain.ts'
import type { JobPlan } from '../../coordinator/reports/plan.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import type { AssemblyChange, JobView } from '../../model/job.ts'
import { chunkTaskId, JOB_ID_PATTERN } from '../../model/ids.ts'
import { LIST_BYTES } from './answer-room.ts'
import type { ApiClient } from './api-client.ts'
import type { JobInput, PlanInput } from '../../server/api/routes/job-shapes.ts'

export const LIST_PAGE_SIZE = 500

/** A job as `POST /v1/computing/jobs` takes it. */
export type JobRequest = Static<typeof JobInput>

/** Answers of the API, as far as they are used here. */
interface Reply {
  readonly job: { readonly id: string; readonly run: JobView | null }
}
interface JobPage {
  readonly data: readonly Reply['job'][]
  readonly pagination: { readonly hasNext: boolean }
}

const pathOf = (id: string, rest = ''): string => `/v1/computing/jobs/${encodeURIComponent(id)}${rest}`

/** Commands name folders after it, and print it in commands to copy. */
function checkId(id: unknown): void {
  if (typeof id === 'string' && JOB_ID_PATTERN.test(id)) return
  throw new NightshiftError(
    'NS_E_PROTOCOL',
    `the coordinator calls a job ${JSON.stringify(id)}, which no job is called`
  )
}

/** How a job runs. One that was made elsewhere may not run yet. */
function started({ job: { id, run } }: Reply): JobView {
  if (run !== null) {
    checkId(run.id)
    return run
  }
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} was made, but not run yet`, {
    remedy: 'run it where it was made'
  })
}

/** Jobs, one request each. An id may be shortened to any unique beginning. */
export class Jobs {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  /** Makes a job and runs it. With a `jobId` of your own it may be sent again when the answer was lost. */
  async submit(request: JobRequest): Promise<JobView> {
    return started(await this.#client.post<Reply>('/v1/computing/jobs', { ...request, run: true }))
  }

  /** What a job would cost and take. Nothing is started. */
  async plan(request: Static<typeof PlanInput>): Promise<JobPlan> {
    return await this.#client.post('/v1/computing/jobs/plan', request)
  }

  async get(id: string): Promise<JobView> {
    return started(await this.#client.get<Reply>(pathOf(id)))
  }

  /** Jobs that were run, newest first. */
  async list({ sizes = false, limit = Infinity }: { readonly sizes?: boolean; readonly limit?: number } = {}): Promise<
    readonly JobView[]
  > {
    const found: JobView[] = []
    const room = this.#client.room(LIST_BYTES)
    // behind drafts it goes on in whole pages
    for (let [offset, size] = [0, Math.min(LIST_PAGE_SIZE, limit)]; ; offset += size, size = LIST_PAGE_SIZE) {
      const { data, pagination } = await this.#client.get<JobPage>(
        `/v1/computing/jobs?offset=${offset}&limit=${size}&sizes=${sizes}&brief=true`,
        room
      )
      for (const { run } of data) if (run !== null) found.push(run)
      if (!pagination.hasNext || found.length >= limit) return found.slice(0, limit)
    }
  }

  /**
   * The output of a job that is complete. Programs save it under these names, and a coordinator may be anybody's.
   * @throws NS_E_PATH_UNSAFE for a name that leads out of a folder
   */
  async outputs(id: string): Promise<readonly FileRef[]> {
    const { results } = await this.#client.get<{
      results: readonly { readonly name: string; readonly size: string; readonly sha256: string }[]
    }>(pathOf(id, '/results?links=false'), this.#client.room(LIST_BYTES))
    return results.map(({ name, size, sha256 }) => ({ path: checkRelativePath(name), size: Number(size), sha256 }))
  }

  /** Why a job is where it is, and where its time and money went. */
  async explain(id: string): Promise<Explanation & { readonly costs?: JobCosts }> {
    return await this.#client.get(pathOf(id, '/explain'))
  }

  async chunk(id: string, index: number): Promise<ChunkView> {
    const view = await this.#client.get<ChunkView>(pathOf(id, `/chunks/${index}`))
    const { jobId } = view
    checkId(jobId)
    // "app test" hands these to a sandbox of this machine
    const environment = { ...view.environment, jobId, taskId: chunkTaskId({ jobId, chunk: index }) }
    // a folder is named after it, too
    return { ...view, environment, chunk: index }
  }

  /** Ends a job. What was not spent comes back. */
  async abort(id: string): Promise<JobView> {
    await this.#client.post(pathOf(id, '/abort'))
    return await this.get(id)
  }

  /** Runs what failed or is missing, optionally with another app, assembler or assembler parameters. */
  async retry(id: string, app?: string, change: AssemblyChange = {}): Promise<JobView> {
    return started(await this.#client.post<Reply>(pathOf(id, '/retry'), { ...change, app }))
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
