import type { Static } from '@sinclair/typebox'
import type { ChunkView } from '../../coordinator/access/chunks.ts'
import type { RegisteredBlock } from '../../coordinator/io/block-registry.ts'
import type { JobCosts } from '../../coordinator/reports/costs.ts'
import type { Explanation } from '../../coordinator/reports/explain.ts'
import type { JobPlan } from '../../coordinator/reports/plan.ts'
import type { BlockKind } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import type { AssemblyChange, JobView } from '../../model/job.ts'
import { chunkTaskId, JOB_ID_PATTERN } from '../../model/ids.ts'
import { LIST_BYTES } from './answer-room.ts'
import { ApiClient } from './api-client.ts'
import type { Endpoint } from '../../server/api/endpoint.ts'
import { JobHandle } from './job.ts'
import type { JobInput, PlanInput } from '../../server/api/routes/job-shapes.ts'
import type { TransactionView } from '../../server/api/routes/transactions.ts'
import type { BalanceView } from '../../server/api/routes/wallet.ts'
import type { RunRequest } from '../jobs/run-request.ts'
import type { MapRequest, MapSummary } from '../map.ts'
import { pushBlock } from './uploads.ts'

const PAGE = 500

/** A job as `POST /v1/computing/jobs` takes it. */
export type JobRequest = Static<typeof JobInput>

interface Options {
  readonly signal?: AbortSignal | undefined
  readonly reconnect?: () => Promise<Nightshift>
}

/**
 * A coordinator, as programs and commands use it. Each method is one request; those of `ApiClient` send any other.
 * Every refusal is a `NightshiftError` with a stable code and a remedy.
 */
export class Nightshift extends ApiClient {
  readonly jobs = new Jobs(this)
  /** apps, partitioners and assemblers */
  readonly blocks = new Blocks(this)
  readonly wallet = new Wallet(this)
  /** this coordinator after a break of the connection; it may have been started again */
  readonly reconnect: () => Promise<Nightshift>
  readonly #endpoint: Endpoint

  constructor(endpoint: Endpoint, { signal, reconnect }: Options = {}) {
    super(endpoint, 'coordinator', signal)
    this.#endpoint = endpoint
    this.reconnect = reconnect ?? (async () => this)
  }

  override within(signal: AbortSignal): Nightshift {
    return new Nightshift(this.#endpoint, { signal, reconnect: this.reconnect })
  }

  /** Starts a job. An app whose name is a path, such as `./hello`, is uploaded, and so is input of this machine. */
  async run(request: RunRequest): Promise<JobHandle> {
    const { requestOf } = await import('../jobs/run-request.ts')
    const { id } = await this.jobs.submit(await requestOf(this, request))
    return this.job(id)
  }

  /**
   * Runs a command for each input, as `nightshift map` does, and commits the files that the commands write. A command
   * that fails is a result, not an error.
   */
  async map(request: MapRequest): Promise<MapSummary> {
    return await (await import('../map.ts')).map(this, request)
  }

  /** A job that was made before. */
  job(id: string): JobHandle {
    return new JobHandle(this, id)
  }
}

/** Answers of the API, as far as they are used here. */
interface Reply {
  readonly job: { readonly id: string; readonly run: JobView | null }
}
interface BlockPage extends Partial<Readonly<Record<'apps' | 'engines', readonly PublishedBlock[]>>> {
  readonly pagination: { readonly hasNext: boolean }
}
interface PublishedBlock {
  readonly id: string
  readonly type: BlockKind
  readonly platform: string
  readonly status: string
  readonly description: string
  readonly hash: string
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
class Jobs {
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
    for (let [offset, size] = [0, Math.min(PAGE, limit)]; ; offset += size, size = PAGE) {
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

/** An app or engine in a list. */
export interface ListedBlock {
  /** `name@version`, by which jobs name it */
  readonly tag: string
  readonly kind: BlockKind
  readonly platform: string
  readonly active: boolean
  readonly description: string
  /** hex */
  readonly hash: string
}

interface PushOptions extends Pick<RunRequest, 'hidden' | 'allowProcessIsolation'> {
  readonly replace?: boolean
}

/** Apps and engines that were pushed; the built-in engines are the same everywhere. */
class Blocks {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  async list(noun: 'apps' | 'engines'): Promise<readonly ListedBlock[]> {
    const found: ListedBlock[] = []
    const room = this.#client.room(LIST_BYTES)
    for (let offset = 0; ; offset += PAGE) {
      const answer = await this.#client.get<BlockPage>(`/v1/dev/${noun}?offset=${offset}&limit=${PAGE}`, room)
      for (const { id, type, platform, status, description, hash } of answer[noun] ?? [])
        if (hash !== '')
          found.push({
            tag: id,
            kind: type,
            platform,
            active: status === 'active',
            description,
            hash: Buffer.from(hash, 'base64').toString('hex')
          })
      if (!answer.pagination.hasNext) return found
    }
  }

  /** One with its manifest and files, by its tag. */
  async get(tag: string): Promise<RegisteredBlock> {
    return await this.#client.get(`/v1/dev/blocks/${encodeURIComponent(tag)}`)
  }

  /**
   * Pushes a folder, and the template in it. `replace` takes the tag from a block with other content, and `hidden`
   * sends hidden files where machines of others may get them too. For `allowProcessIsolation` see `RunRequest`.
   */
  async push(
    dir: string,
    { replace = false, hidden = false, allowProcessIsolation }: PushOptions = {}
  ): Promise<{ readonly tag: string }> {
    const { pushedBlock } = await import('../jobs/run-request.ts')
    const folder = await pushedBlock(this.#client, dir, { hidden, allowProcessIsolation })
    return await pushBlock(this.#client, folder, replace ? 'replace' : true)
  }

  /** Deletes it. Jobs that have begun keep it. */
  async delete(noun: 'apps' | 'engines', tag: string): Promise<void> {
    await this.#client.delete(`/v1/dev/${noun}/${encodeURIComponent(tag)}`)
  }
}

/** What a user has for jobs. Amounts are ByteChips. */
class Wallet {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  async balance(): Promise<BalanceView> {
    return await this.#client.get('/v1/wallet/balance')
  }

  /** What came and went, newest first. */
  async transactions(limit = 50): Promise<readonly TransactionView[]> {
    const { data } = await this.#client.get<{ readonly data: readonly TransactionView[] }>(
      `/v1/wallet/transactions?limit=${limit}`
    )
    return data
  }

  /** Puts the ByteChips of a coupon into the purse. */
  async redeem(code: string): Promise<{ readonly amount: number }> {
    return await this.#client.post('/v1/wallet/redeem_coupon', { couponCode: code })
  }
}
