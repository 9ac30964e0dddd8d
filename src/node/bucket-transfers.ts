import type { IncomingMessage } from 'node:http'
import type { Libp2p } from '@libp2p/interface'
import { sha256Of } from '../fs/file-hash.ts'
import { errorMessage } from '../model/errors.ts'
import type { BlobRef, BlobSink, BlobStore } from '../model/services.ts'
import { connectionTo } from '../network/blob-client.ts'
import { sendJsonRequest, serveJsonRequests } from '../network/json-request.ts'
import { type Connections, openConnections } from '../network/network-guard.ts'
import { sendSigned } from '../network/signed-http.ts'
import {
  CONCURRENT_REQUESTS,
  FALLBACK_MS,
  type Grant,
  SIGNED_READS,
  SIGNED_TRANSFERS,
  type TransferRequest
} from '../network/signed-transfers.ts'
import type { ReceivedFrame } from '../protocol/transport.ts'
import { expectManyListeners } from '#timers'
import { Watchdog } from '../util/deadline.ts'
import { DOWNLOAD_CAP, UPLOAD_CAP } from '../util/limits/bandwidth.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { Logger } from '../util/logger.ts'
import { BoundedMap } from '../util/bounded-map.ts'

export interface BucketTransferOptions {
  readonly blobs: Pick<BlobStore, 'size' | 'open'>
  readonly log: Logger
  readonly isOwn: (coordinator: string) => boolean
  /** whether the owner's rules allow requests to buckets now, and new work such as hashing */
  readonly isAllowed: () => boolean
  readonly takesWork: () => boolean
  /** whether the coordinator may fetch this result */
  readonly isRevealedTo: (coordinator: string, sha256: string) => boolean
  /** public addresses of this machine's router */
  readonly routers: () => readonly string[]
}

/** Forgetting an entry only costs a detour through the coordinator, or one more upload. */
const MAX_REMEMBERED = 4096
/** An honest coordinator asks again only after a restart. */
const MAX_UPLOADS_PER_RESULT = 3
/** A download without progress falls back well before its lease would be given up. */
const STALL_MS = 15_000

/** A worker's requests to buckets, which its coordinator has signed. Whatever fails goes through the coordinator. */
export class BucketTransfers {
  /** counts towards the owner's traffic quota */
  trafficBytes = 0
  readonly #options: BucketTransferOptions
  readonly #connections = new Map<boolean, Connections>()
  /** leased inputs that are in a bucket, by coordinator and hash */
  readonly #offered = new BoundedMap<string, number>(MAX_REMEMBERED)
  readonly #uploads = new BoundedMap<string, number>(MAX_REMEMBERED)
  /** until when a coordinator's bucket is not tried again */
  readonly #fallbacks = new BoundedMap<string, number>(MAX_REMEMBERED)
  readonly #requests = new Limiter(CONCURRENT_REQUESTS)
  readonly #closing = new AbortController()
  #node: Libp2p | undefined

  constructor(options: BucketTransferOptions) {
    this.#options = options
    expectManyListeners(this.#closing.signal)
  }

  async serve(node: Libp2p): Promise<void> {
    this.#node = node
    await serveJsonRequests(node, SIGNED_TRANSFERS, this.#options.log, async (request, { remotePeer }) => {
      const timeout = new Watchdog(request.timeoutMs, () => new Error('it is too slow'), this.#closing.signal)
      try {
        return { sha256: await this.#transfer(remotePeer.toString(), request, timeout.signal) }
      } catch (error) {
        this.#options.log.debug({ why: errorMessage(error) }, 'a signed request has failed')
        // a network error would tell a stranger what this machine can resolve and reach
        return { failure: error instanceof Refusal ? error.message : 'the worker cannot reach the bucket' }
      } finally {
        timeout.close()
      }
    })
  }

  noteLeases({ peer, messages }: ReceivedFrame): void {
    for (const { lease } of messages)
      if (lease?.isInBucket === true && lease.input?.sha256.length === 32)
        this.#offered.set(`${peer} ${lease.input.sha256.toHex()}`, 0)
  }

  /** Gets a leased input from its bucket. Returns false if it has to come from the coordinator. */
  async fetch(peer: string, ref: BlobRef, into: BlobSink, signal: AbortSignal): Promise<boolean> {
    const { sha256, size } = ref
    if (!this.#offered.delete(`${peer} ${sha256}`) || !this.#options.isAllowed()) return false
    if (await into.has(sha256)) return true
    const release = await this.#requests.acquire({ scope: peer, signal })
    const stall = new Watchdog(STALL_MS, () => new Error('it has stalled'), signal, this.#closing.signal)
    try {
      if ((this.#fallbacks.get(peer) ?? 0) > performance.now()) return false
      const grant = await this.#askFor(peer, sha256, stall.signal).catch(() => undefined)
      if (grant === undefined) return false
      await this.#download(peer, grant, size, stall, async data => {
        await into.put(data, { expect: sha256, maxBytes: size, signal: stall.signal })
      })
      return true
    } catch (error) {
      if (signal.aborted) return false
      this.#fallbacks.set(peer, performance.now() + FALLBACK_MS)
      const about = { coordinator: peer, why: errorMessage(error) }
      this.#options.log.info(about, 'a bucket could not be read: inputs come through the coordinator')
      return false
    } finally {
      stall.close()
      release?.()
    }
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the node is closing'))
    for (const connections of this.#connections.values()) await connections.close()
  }

  async #askFor(peer: string, sha256: string, signal: AbortSignal): Promise<Grant | undefined> {
    return (await sendJsonRequest(connectionTo(this.#node as Libp2p, peer), SIGNED_READS, { sha256 }, signal)).grant
  }

  async #transfer(peer: string, { grant, sha256, size }: TransferRequest, signal: AbortSignal): Promise<string> {
    const { isAllowed, takesWork, isOwn, isRevealedTo, blobs } = this.#options
    if (!isAllowed() || (sha256 === undefined && !takesWork()))
      throw new Refusal("the rules of the worker's owner do not allow it")
    if (sha256 === undefined) {
      if (!isOwn(peer)) throw new Refusal('a worker hashes only for its own coordinator')
      const stall = new Watchdog(STALL_MS, () => new Error('it has stalled'), signal)
      return await this.#download(peer, grant, size, stall, sha256Of).finally(stall.close)
    }
    const key = `${peer} ${sha256}`
    const uploads = (this.#uploads.get(key) ?? 0) + 1
    if (!isRevealedTo(peer, sha256) || grant.headers['content-length'] !== String(size))
      throw new Refusal('the worker has revealed no such result')
    if (!isOwn(peer)) this.#uploads.set(key, uploads)
    if (uploads > MAX_UPLOADS_PER_RESULT) throw new Refusal('the result was uploaded too often')
    if ((await blobs.size(sha256)) !== size) throw new Refusal('the worker has revealed no such result')
    const response = await this.#send(peer, grant, this.#metered(blobs.open(sha256), UPLOAD_CAP, signal), signal)
    // its server could send a body without end
    if (response.headers['content-length'] === '0') response.resume()
    else response.destroy()
    return sha256
  }

  async #download<T>(
    peer: string,
    { url, headers: { 'if-match': version }, isOwners }: Grant,
    size: number,
    { signal, progress }: Watchdog,
    consume: (data: AsyncIterable<Uint8Array>) => Promise<T>
  ): Promise<T> {
    const grant = { url, isOwners, headers: { ...(version !== undefined && { 'if-match': version }) } }
    const response = await this.#send(peer, grant, undefined, signal)
    try {
      if (response.headers['content-length'] !== String(size)) throw new Refusal('the object has another size')
      return await consume(this.#metered(response, DOWNLOAD_CAP, signal, progress))
    } finally {
      response.destroy()
    }
  }

  /** Only the owner can point this machine at a private address, or at one without TLS. */
  async #send(
    peer: string,
    grant: Grant,
    body: AsyncIterable<Uint8Array> | undefined,
    signal: AbortSignal
  ): Promise<IncomingMessage> {
    const isTrusted = grant.isOwners && this.#options.isOwn(peer)
    if (!isTrusted && !grant.url.startsWith('https://')) throw new Refusal('the worker requires HTTPS')
    const connections = this.#connections.getOrInsertComputed(isTrusted, () =>
      openConnections(isTrusted, this.#options.routers)
    )
    const response = await sendSigned(connections, grant, body, signal)
    if (response.statusCode === 200) return response
    response.destroy()
    throw new Refusal(`the bucket has answered ${response.statusCode}`)
  }

  async *#metered(
    data: AsyncIterable<Uint8Array>,
    cap: typeof UPLOAD_CAP,
    signal: AbortSignal,
    onProgress?: () => void
  ): AsyncGenerator<Uint8Array> {
    for await (const part of data) {
      this.trafficBytes += part.length
      onProgress?.()
      if (cap.isSet) await cap.take(part.length, signal, onProgress)
      yield part
    }
  }
}

/** A failure whose message the coordinator may see. */
class Refusal extends Error {}
