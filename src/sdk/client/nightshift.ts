import type { RegisteredBlock } from '../../coordinator/io/block-registry.ts'
import type { BlockKind } from '../../model/block.ts'
import { LIST_BYTES } from './answer-room.ts'
import { ApiClient } from './api-client.ts'
import type { Endpoint } from '../../server/api/endpoint.ts'
import { JobHandle } from './job.ts'
import type { TransactionView } from '../../server/api/routes/transactions.ts'
import type { BalanceView } from '../../server/api/routes/wallet.ts'
import type { RunRequest } from '../jobs/run-request.ts'
import type { MapRequest, MapSummary } from '../map.ts'
import { pushBlock } from './uploads.ts'
import { LIST_PAGE_SIZE, Jobs } from './jobs-api.ts'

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
    for (let offset = 0; ; offset += LIST_PAGE_SIZE) {
      const answer = await this.#client.get<BlockPage>(`/v1/dev/${noun}?offset=${offset}&limit=${LIST_PAGE_SIZE}`, room)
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
