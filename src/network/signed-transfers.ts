// The peer protocols by which a worker reads and writes a bucket. A worker announces them in its Hello.
import type { Libp2p } from '@libp2p/interface'
import { type Static, Type } from '@sinclair/typebox'
import type { SignedRequest } from '../model/direct.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { Logger } from '../util/logger.ts'
import { connectionTo } from './blob-client.ts'
import { sendJsonRequest, serveJsonRequests } from './json-request.ts'
import { Sha256 } from '../model/files.ts'

const Header = Type.Optional(Type.String({ maxLength: 1024, pattern: '^[ -~]*$' }))

const GrantSchema = Type.Object({
  url: Type.String({ maxLength: 16_384 }),
  headers: Type.Object(
    { 'if-match': Header, 'if-none-match': Header, 'content-length': Header, 'x-amz-checksum-sha256': Header },
    { additionalProperties: false }
  ),
  /** the coordinator's owner has chosen the address, and not one of its members */
  isOwners: Type.Boolean()
})
export type Grant = SignedRequest & { readonly isOwners: boolean }

const MESSAGE_BYTES = 32 * 1024
/** Requests in flight per peer. The stream limit is higher, since the two ends close a stream at different times. */
export const CONCURRENT_REQUESTS = 8

/** A worker asks for the input of a lease. Without a grant it fetches the blob from the coordinator. */
export const SIGNED_READS = {
  name: '/nightshift/signed-read/1.0.0',
  request: Type.Object({ sha256: Sha256 }),
  response: Type.Object({ grant: Type.Optional(GrantSchema) }),
  requestBytes: 256,
  responseBytes: MESSAGE_BYTES,
  responseTimeoutMs: 15_000,
  maxStreams: 4 * CONCURRENT_REQUESTS
}

const MAX_TRANSFER_MS = 6 * 3_600_000

/** A coordinator has a worker upload a result that it has revealed or, without a hash, hash an object. */
export const SIGNED_TRANSFERS = {
  name: '/nightshift/signed-transfer/1.0.0',
  request: Type.Object({
    grant: GrantSchema,
    sha256: Type.Optional(Sha256),
    size: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
    timeoutMs: Type.Integer({ minimum: 1, maximum: MAX_TRANSFER_MS })
  }),
  response: Type.Union([Type.Object({ sha256: Sha256 }), Type.Object({ failure: Type.String({ maxLength: 200 }) })]),
  requestBytes: MESSAGE_BYTES,
  responseBytes: 2048,
  responseTimeoutMs: MAX_TRANSFER_MS,
  maxStreams: 4 * CONCURRENT_REQUESTS
}
export type TransferRequest = Static<typeof SIGNED_TRANSFERS.request>

/** After a failed transfer, content goes through the coordinator for this long. */
export const FALLBACK_MS = 60_000
/** A transfer below this rate falls back, so that a worker cannot hold up a result. */
const MIN_BYTES_PER_MS = 128
const BASE_TIMEOUT_MS = 30_000

/** The coordinator's end. */
export class TransferDelegate {
  readonly #log: Logger
  readonly #grantRead: (worker: string, sha256: string) => Promise<Grant | undefined>
  /** connected workers that have announced the protocols, and when they may be asked again */
  readonly #workers = new Map<string, number>()
  readonly #requests = new Limiter(CONCURRENT_REQUESTS)
  #node: Libp2p | undefined

  constructor(log: Logger, grantRead: (worker: string, sha256: string) => Promise<Grant | undefined>) {
    this.#log = log
    this.#grantRead = grantRead
  }

  async serve(node: Libp2p): Promise<void> {
    this.#node = node
    await serveJsonRequests(node, SIGNED_READS, this.#log, async ({ sha256 }, { remotePeer }) => ({
      grant: await this.#grantRead(remotePeer.toString(), sha256)
    }))
  }

  setCapable(worker: string, isCapable: boolean): void {
    if (isCapable) this.#workers.set(worker, 0)
    else this.#workers.delete(worker)
  }

  isAvailable(worker: string): boolean {
    return (this.#workers.get(worker) ?? Infinity) <= performance.now()
  }

  pending(worker: string): number {
    return this.#requests.used(worker) + this.#requests.waiting(worker)
  }

  /**
   * Has a worker upload the content with this hash, or else hash an object.
   * @param sign called when the worker's turn has come, so that the request does not expire in the queue
   * @returns the hash that the worker reports; undefined if it has failed
   */
  async transfer(
    worker: string,
    content: Pick<TransferRequest, 'sha256' | 'size'>,
    sign: () => Promise<Grant>,
    signal: AbortSignal
  ): Promise<string | undefined> {
    const release = await this.#requests.acquire({ scope: worker, signal })
    const timeoutMs = Math.min(MAX_TRANSFER_MS, Math.ceil(BASE_TIMEOUT_MS + content.size / MIN_BYTES_PER_MS))
    try {
      signal.throwIfAborted()
      if (!this.isAvailable(worker)) return undefined
      const request = { sha256: content.sha256, size: content.size, timeoutMs, grant: await sign() }
      const protocol = { ...SIGNED_TRANSFERS, responseTimeoutMs: timeoutMs }
      const response = await sendJsonRequest(connectionTo(this.#node as Libp2p, worker), protocol, request, signal)
      if ('sha256' in response) return response.sha256
      throw new Error(response.failure)
    } catch (error) {
      signal.throwIfAborted()
      this.noteFailure(worker, (error as Error).message)
      return undefined
    } finally {
      release?.()
    }
  }

  noteFailure(worker: string, why: string): void {
    if (!this.isAvailable(worker)) return
    this.#workers.set(worker, performance.now() + FALLBACK_MS)
    this.#log.info({ worker, why }, 'a signed request has failed: data of this worker goes through the coordinator')
  }
}
