import { errorMessage } from '../../model/errors.ts'
import type { BlobSink } from '../../model/services.ts'
import type { BlobSource } from '../blob-server.ts'
import { type ContentName, contentSize, type PeerSource } from '../../protocol/tracker.ts'
import type { Transport } from '../../protocol/transport.ts'
import { abortable } from '../../util/deadline.ts'
import type { Logger } from '../../util/logger.ts'
import { FILE_COST_BYTES } from './packs.ts'
import { SlowPeerWatch } from './slow-peers.ts'
import { TrackerSession } from './tracker-session.ts'
import type { PinCopy } from './uploads.ts'

export interface WantedContent {
  readonly name: ContentName
  /** takes a peer's data, and must verify its hash */
  readonly into: BlobSink
  readonly fromCoordinator: (onBytes: (count: number) => void) => Promise<void>
  readonly pin: PinCopy
}

interface PeerContentOptions {
  readonly transport: () => Pick<Transport, 'fetch' | 'peerLinks'>
  readonly mayUpload: () => boolean
  readonly log: Logger
}

/** A worker's exchange of content with the other workers of its own coordinators. */
export class PeerContent {
  readonly #options: PeerContentOptions
  readonly #dials = new Map<string, Promise<TrackerSession | undefined>>()
  readonly #sessions = new Set<TrackerSession>()
  readonly #slowPeers = new SlowPeerWatch()

  constructor(options: PeerContentOptions) {
    this.#options = options
  }

  /** Rejects only if `signal` aborts or the transfer from the coordinator fails. */
  async fetch(coordinator: string, wanted: WantedContent, signal: AbortSignal): Promise<void> {
    const session = await abortable(this.#sessionWith(coordinator), signal)
    if (session === undefined) return await wanted.fromCoordinator(() => undefined)
    const transfer = {
      ...wanted,
      fromCoordinator: async () => await wanted.fromCoordinator(session.progress),
      fromPeer: async (source: PeerSource) => await this.#fromPeer(source, wanted, session, signal)
    }
    await session.download(transfer, signal)
    session.progress(fileCost(wanted.name))
  }

  /** The content that a coordinator currently lets this peer fetch under this hash. */
  readonly granted = (peer: string, sha256: string): BlobSource | undefined =>
    [...this.#sessions].flatMap(({ uploads }) => uploads.find(peer, sha256) ?? [])[0]

  close(): void {
    for (const session of this.#sessions) session.close()
    this.#slowPeers.close()
  }

  async #sessionWith(coordinator: string): Promise<TrackerSession | undefined> {
    const known = this.#dials.get(coordinator)
    if (known !== undefined) return await known
    const dial = this.#dial(coordinator)
    this.#dials.set(coordinator, dial)
    void dial.then(async session => await session?.ended).then(() => this.#dials.delete(coordinator))
    return await dial
  }

  async #dial(coordinator: string): Promise<TrackerSession | undefined> {
    const { peerLinks } = this.#options.transport()
    const channel = await peerLinks.dialTracker(coordinator).catch(() => undefined)
    if (channel === undefined) return undefined
    const session = new TrackerSession(channel, peer => (this.#options.mayUpload() ? peerLinks.expect(peer) : []))
    this.#sessions.add(session)
    void session.ended.then(() => this.#sessions.delete(session))
    return session
  }

  async #fromPeer(
    { peer, addresses, sha256, minBytesPerSecond }: PeerSource,
    { name, into }: WantedContent,
    session: TrackerSession,
    signal: AbortSignal
  ): Promise<boolean> {
    const { transport, log } = this.#options
    const size = contentSize(name)
    const tooSlow = new AbortController()
    const watched = { peer, minBytesPerSecond, onSlow: () => tooSlow.abort() }
    let received = 0
    const sink = countingSink(into, bytes => {
      received += bytes
      this.#slowPeers.record(peer, bytes)
      session.progress(bytes)
      // syncing to disk is not the peer's time
      if (received === size) this.#slowPeers.delete(watched)
    })
    try {
      await abortable(transport().peerLinks.connect(peer, addresses), signal)
      this.#slowPeers.add(watched)
      await transport().fetch(peer, { sha256, size }, sink, AbortSignal.any([signal, tooSlow.signal]))
      this.#slowPeers.record(peer, fileCost(name))
      log.debug({ peer, size }, 'fetched content from another worker')
      return true
    } catch (error) {
      signal.throwIfAborted()
      const why = tooSlow.signal.aborted ? 'it is too slow' : errorMessage(error)
      log.warn({ peer, addresses, why }, 'another worker did not deliver content; trying the next source')
      return false
    } finally {
      this.#slowPeers.delete(watched)
    }
  }
}

function fileCost(name: ContentName): number {
  return 'files' in name ? name.files.length * FILE_COST_BYTES : 0
}

/** Reports streamed bytes as they arrive. */
export function countingSink(into: BlobSink, onBytes: (count: number) => void): BlobSink {
  async function* count(data: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const part of data) {
      onBytes(part.length)
      yield part
    }
  }
  return {
    target: into.target,
    has: async sha256 => await into.has(sha256),
    put: async (data, options) => await into.put(data instanceof Uint8Array ? data : count(data), options)
  }
}
