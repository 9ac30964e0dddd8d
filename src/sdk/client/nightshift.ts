import type { RegisteredBlock } from '../../coordinator/io/block-registry.ts'
import type { BlockKind } from '../../model/block.ts'
import { LIST_BUDGET_BYTES } from './response-budget.ts'
import { ApiClient } from './api-client.ts'
import type { Endpoint } from '../../api/endpoint.ts'
import { JobHandle } from './job.ts'
import type { TransactionView } from '../../api/routes/transactions.ts'
import type { BalanceView } from '../../api/routes/wallet.ts'
import type { RunRequest } from '../jobs/run-request.ts'
import type { MapRequest, MapSummary } from '../../commands/client/map.ts'
import { pushBlock } from './uploads.ts'
import { LIST_PAGE_SIZE, Jobs } from './jobs-api.ts'
import { OpenJob } from './open-job.ts'
import { requireSameProtocol } from './protocol-check.ts'
import { Assets } from './assets-api.ts'

interface Options {
  readonly signal?: AbortSignal | undefined
  readonly reconnect?: () => Promise<Nightshift>
}

/**
 * The coordinator client. Use the methods of `ApiClient` for routes without a wrapper. Failures are thrown as
 * `NightshiftError`, with a stable code and a remedy.
 */
export class Nightshift extends ApiClient {
  readonly jobs = new Jobs(this)
  /** apps, partitioners and assemblers */
  readonly blocks = new Blocks(this)
  readonly assets = new Assets(this)
  readonly wallet = new Wallet(this)
  /** returns a client for the same coordinator after a disconnect or restart */
  readonly reconnect: () => Promise<Nightshift>
  readonly #endpoint: Endpoint
  readonly #unchecked: ApiClient

  constructor(endpoint: Endpoint, { signal, reconnect }: Options = {}) {
    super(endpoint, 'coordinator', signal)
    this.#endpoint = endpoint
    this.#unchecked = new ApiClient(endpoint, 'coordinator', signal)
    this.reconnect = reconnect ?? (async () => this)
  }

  protected override async prepare(): Promise<void> {
    await requireSameProtocol(this.#unchecked, this.#endpoint)
  }

  override within(signal: AbortSignal): Nightshift {
    return new Nightshift(this.#endpoint, { signal, reconnect: this.reconnect })
  }

  /** Starts a job. Uploads local input, and the app if it is given as a path such as `./hello`. */
  async run(request: RunRequest): Promise<JobHandle> {
    const { requestOf } = await import('../jobs/run-request.ts')
    const { id } = await this.jobs.submit(await requestOf(this, request, { run: true }))
    return this.job(id)
  }

  /** Starts a job that takes further chunks. If you have one of this name, in any state, it returns that one. */
  async open(request: RunRequest & { readonly name: string }): Promise<OpenJob> {
    const { requestOf } = await import('../jobs/run-request.ts')
    return new OpenJob(this, await this.jobs.open(await requestOf(this, request, {})))
  }

  /**
   * Runs a command for each input, as `nightshift map` does, and commits the files that the commands write. A command
   * that fails is a result, not an error.
   */
  async map(request: MapRequest): Promise<MapSummary> {
    return await (await import('../../commands/client/map.ts')).map(this, request)
  }

  /** Returns a handle to an existing job. */
  job(id: string): JobHandle {
    return new JobHandle(this, id)
  }
}
interface BlockPage extends Partial<Readonly<Record<'apps' | 'engines', readonly PublishedBlock[]>>> {
  readonly pagination: { readonly hasNext: boolean }
}
interface PublishedBlock extends Pick<ListedBlock, 'platform' | 'description'> {
  readonly id: string
  readonly type: BlockKind
  readonly status: string
  /** base64 */
  readonly hash: string
}

/** An app or engine in a list. */
export interface ListedBlock {
  /** `name@version`, by which jobs refer to it */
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

/** Pushed apps and engines. Excludes the built-in engines. */
class Blocks {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  async list(noun: 'apps' | 'engines'): Promise<readonly ListedBlock[]> {
    const found: ListedBlock[] = []
    const budget = this.#client.room(LIST_BUDGET_BYTES)
    for (let offset = 0; ; offset += LIST_PAGE_SIZE) {
      const page = await this.#client.get<BlockPage>(`/v1/dev/${noun}?offset=${offset}&limit=${LIST_PAGE_SIZE}`, budget)
      for (const { id, type, platform, status, description, hash } of page[noun] ?? [])
        if (hash !== '')
          found.push({
            tag: id,
            kind: type,
            platform,
            active: status === 'active',
            description,
            hash: Buffer.from(hash, 'base64').toString('hex')
          })
      if (!page.pagination.hasNext) return found
    }
  }

  /** Fetches a block's manifest and file list by tag. */
  async get(tag: string): Promise<RegisteredBlock> {
    return await this.#client.get(`/v1/dev/blocks/${encodeURIComponent(tag)}`)
  }

  /**
   * Pushes a block directory and its template. `replace` overwrites an existing tag, and `hidden` includes hidden
   * files even if untrusted machines may receive them. For `allowProcessIsolation` see `RunRequest`.
   */
  async push(
    dir: string,
    { replace = false, hidden, allowProcessIsolation }: PushOptions = {}
  ): Promise<{ readonly tag: string }> {
    const { pushedBlock } = await import('../jobs/run-request.ts')
    const blockDir = await pushedBlock(this.#client, dir, { hidden, allowProcessIsolation })
    return await pushBlock(this.#client, blockDir, replace ? 'replace' : true)
  }

  /** Deletes a block. Jobs that have started keep using it. */
  async delete(noun: 'apps' | 'engines', tag: string): Promise<void> {
    await this.#client.delete(`/v1/dev/${noun}/${encodeURIComponent(tag)}`)
  }
}

/** The user's account. Amounts are in ByteChips. */
class Wallet {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  async balance(): Promise<BalanceView> {
    return await this.#client.get('/v1/wallet/balance')
  }

  /** Lists credits and debits, newest first. */
  async transactions(limit = 50): Promise<readonly TransactionView[]> {
    const { data } = await this.#client.get<{ readonly data: readonly TransactionView[] }>(
      `/v1/wallet/transactions?limit=${limit}`
    )
    return data
  }

  /** Credits a coupon to the account. */
  async redeem(code: string): Promise<{ readonly amount: number }> {
    return await this.#client.post('/v1/wallet/redeem_coupon', { couponCode: code })
  }
}
