import { ContentTracker, minPeerRate, SwarmMember, type TrackedDownload } from '../coordinator/peer-content/tracker.ts'
import { GRACE_TICKS, PACE_TICK_MS } from '../util/limits/pace.ts'
import { errorMessage } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { rankAddresses, type TrackerServer } from '../network/peer-links.ts'
import {
  type ChannelFromTracker,
  contentId,
  type ContentName,
  contentSize,
  type PackEntry,
  type ToTracker
} from '../protocol/tracker.ts'
import { scalePeerTimeout } from '../network/peer-timeouts.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import type { Logger } from '../util/logger.ts'

interface PackFiles {
  readonly has: (key: string) => boolean
  readonly hashPack: (files: readonly PackEntry[], signal: AbortSignal) => Promise<string>
}

interface TrackerOptions {
  readonly isOwn: (peer: string) => boolean
  readonly mayFetchBlob: (peer: string, sha256: string) => boolean
  /** the files of a command job, if the worker takes part in it */
  readonly filesOf: (peer: string, jobId: string) => PackFiles | undefined
  readonly log: Logger
}

interface Session {
  readonly member: SwarmMember
  readonly channel: ChannelFromTracker
  readonly ip: string | undefined
  readonly requests: Map<number, Request>
}

interface Request {
  readonly session: Session
  readonly number: number
  /** unknown for the seed of a pack */
  sha256?: string | undefined
  download?: TrackedDownload
  grant?: Grant | undefined
}

interface Grant {
  readonly number: number
  readonly holder: Session
  readonly request: Request
  readonly download: TrackedDownload
  readonly sha256: string
  ticks: number
}

/** Connects the tracker to workers: authorizes their requests, and has a holder accept each transfer first. */
export class TrackerService implements TrackerServer {
  readonly isOwn: TrackerServer['isOwn']
  readonly #options: TrackerOptions
  readonly #tracker = new ContentTracker()
  readonly #sessions = new Map<string, Session>()
  readonly #requests = new WeakMap<TrackedDownload, Request>()
  readonly #unanswered = new Map<number, Grant>()
  readonly #packHashes = new BoundedMap<string, Promise<string>>(LIMITS.peerCopies)
  readonly #closing = new AbortController()
  #ticker: NodeJS.Timeout | undefined
  #planning: NodeJS.Immediate | undefined
  #grants = 0

  constructor(options: TrackerOptions) {
    this.#options = options
    this.isOwn = options.isOwn
  }

  serve(peer: string, channel: ChannelFromTracker, ip: string | undefined): void {
    const earlier = this.#sessions.get(peer)
    if (earlier !== undefined) this.#end(earlier)
    const session: Session = { member: this.#tracker.join(peer), channel, ip, requests: new Map() }
    this.#sessions.set(peer, session)
    this.#ticker ??= setInterval(() => this.#tick(), scalePeerTimeout(PACE_TICK_MS)).unref()
    void channel
      .receive(message => this.#handle(session, message))
      .catch((error: unknown) => this.#options.log.debug({ peer, why: errorMessage(error) }, 'a tracker stream broke'))
      .finally(() => this.#end(session))
  }

  close(): void {
    this.#closing.abort()
    for (const session of this.#sessions.values()) this.#end(session)
    clearInterval(this.#ticker)
    clearImmediate(this.#planning)
  }

  #handle(session: Session, message: ToTracker): void {
    if (this.#sessions.get(session.member.peer) !== session) return
    switch (message.type) {
      case 'progress':
        return this.#tracker.progress(session.member, message.bytes)
      case 'want':
        return void this.#admit({ session, number: message.request }, message.name)
      case 'granted':
        this.#introduce(session, message.grant, message.addresses)
        break
      case 'evicted':
        this.#tracker.evict(session.member, message.id)
        break
      case 'done':
      case 'failed':
      case 'cancel': {
        const request = session.requests.get(message.request)
        if (request !== undefined) this.#settle(request, message.type)
      }
    }
    this.#planSoon()
  }

  /** A request that cannot be tracked is referred to the coordinator, which then reports the actual problem. */
  async #admit(request: Request, name: ContentName): Promise<void> {
    const { member, channel, requests } = request.session
    requests.set(request.number, request)
    try {
      const id = contentId(name)
      const hash = this.#authorize(member.peer, id, name)
      // content that only one worker needs is never hashed
      if (this.#tracker.has(id)) request.sha256 = await hash()
      if (requests.get(request.number) !== request) return
      request.download = this.#tracker.want(member, id, contentSize(name))
      this.#requests.set(request.download, request)
      this.#planSoon()
    } catch (error) {
      this.#options.log.debug({ peer: member.peer, why: errorMessage(error) }, 'content is not shared between workers')
      channel.send({ type: 'source', request: request.number })
    }
  }

  /** Throws unless the coordinator itself would send this content. Returns a function that finds its hash. */
  #authorize(peer: string, id: string, name: ContentName): () => Promise<string> {
    if ('sha256' in name) {
      if (!this.#options.mayFetchBlob(peer, name.sha256)) throw new Error('no lease of the worker needs it')
      return () => Promise.resolve(name.sha256)
    }
    const files = this.#options.filesOf(peer, name.jobId)
    if (files === undefined || !name.files.every(({ key }) => files.has(key)))
      throw new Error('it is not part of a job of the worker')
    return async () => {
      const hash = this.#packHashes.get(id) ?? files.hashPack(name.files, this.#closing.signal)
      this.#packHashes.set(id, hash)
      hash.catch(() => this.#packHashes.delete(id))
      return await hash
    }
  }

  #planSoon(): void {
    this.#planning ??= setImmediate(() => {
      this.#planning = undefined
      for (const download of this.#tracker.plan()) this.#start(download)
    })
  }

  #start(download: TrackedDownload): void {
    const request = this.#requests.get(download)
    if (request === undefined) return
    const { source, swarm, member } = download
    const { sha256, session } = request
    const holder = source instanceof SwarmMember ? this.#sessions.get(source.peer) : undefined
    if (holder === undefined || sha256 === undefined)
      return session.channel.send({ type: 'source', request: request.number })
    const number = ++this.#grants
    request.grant = { number, holder, request, download, sha256, ticks: 0 }
    this.#unanswered.set(number, request.grant)
    holder.channel.send({ type: 'grant', grant: number, id: swarm.id, sha256, peer: member.peer })
  }

  #introduce(holder: Session, number: number, listening: readonly string[]): void {
    const grant = this.#unanswered.get(number)
    if (grant?.holder !== holder) return
    const { request, download, sha256 } = grant
    if (listening.length === 0) {
      this.#revoke(request)
      this.#tracker.evict(holder.member, download.swarm.id)
      return this.#tracker.requeue(download)
    }
    const addresses = rankAddresses(listening, holder.ip, request.session.ip)
    const source = { peer: holder.member.peer, addresses, sha256, minBytesPerSecond: minPeerRate(download) }
    this.#unanswered.delete(number)
    request.session.channel.send({ type: 'source', request: request.number, source })
  }

  #settle(request: Request, outcome: 'done' | 'failed' | 'cancel'): void {
    const { session, download } = request
    this.#revoke(request)
    if (outcome !== 'failed') session.requests.delete(request.number)
    if (download === undefined) return
    if (outcome === 'done') this.#tracker.complete(download)
    else if (outcome === 'failed') this.#tracker.fail(download)
    else this.#tracker.cancel(download)
  }

  #revoke(request: Request): void {
    const { grant } = request
    if (grant === undefined) return
    request.grant = undefined
    this.#unanswered.delete(grant.number)
    grant.holder.channel.send({ type: 'revoke', grant: grant.number })
  }

  #tick(): void {
    this.#tracker.tick()
    for (const [peer, session] of this.#sessions) if (!this.isOwn(peer)) this.#end(session)
    for (const grant of this.#unanswered.values())
      if (++grant.ticks > GRACE_TICKS) {
        this.#options.log.warn({ peer: grant.holder.member.peer }, 'a worker did not answer a request to share content')
        this.#settle(grant.request, 'failed')
      }
    this.#planSoon()
  }

  #end(session: Session): void {
    if (this.#sessions.get(session.member.peer) !== session) return
    this.#sessions.delete(session.member.peer)
    session.channel.close()
    for (const request of session.requests.values()) this.#settle(request, 'cancel')
    for (const number of this.#unanswered.keys()) this.#introduce(session, number, [])
    this.#tracker.leave(session.member)
    this.#planSoon()
  }
}
