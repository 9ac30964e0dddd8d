import { inspect } from 'node:util'
import { isIP } from 'node:net'
import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { Type } from '@sinclair/typebox'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { deadline } from '../../util/deadline.ts'
import type { Logger } from '../../util/logger.ts'
import { type DialAddress, endpointOf, isRelayed, multiaddrText, plainIp } from '../addresses.ts'
import { relayOf, resolvedRemoteAddress, scopeOf } from '../addresses.ts'
import { sendJsonRequest, serveJsonRequests } from '../json-request.ts'
import type { NetworkNode } from '../libp2p/node.ts'
import type { DialPolicy } from '../limits/dial-policy.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'
import { toError } from '../stream-io.ts'
import type { Link } from './link.ts'
import { linkOf } from './resumption.ts'
import { Description, loadWebRtc, WebRtcCarrier } from './webrtc.ts'

export const HOLE_PUNCH = {
  name: '/nightshift/hole-punch/1.0.0',
  request: Description,
  /** null if the peer cannot or will not try */
  response: Type.Union([Description, Type.Null()]),
  requestBytes: 2048,
  responseBytes: 2048,
  responseTimeoutMs: 10_000,
  maxStreams: 1
}

const ATTEMPT_MS = 15_000
const POLL_MS = 5000
const RETRY: Backoff = { firstMs: 10_000, maxMs: 30 * 60_000 }

interface HolePunchingInit {
  readonly node: NetworkNode
  readonly policy: DialPolicy
  /** whether a peer may name private addresses */
  readonly isAllowlisted: (peer: string) => boolean
  /** the connections that carry work; those of the DHT are not worth a direct route */
  readonly working: () => readonly Connection[]
  readonly log: Logger
}

interface Attempts {
  isRunning: boolean
  failures: number
  notBefore: number
}

/**
 * Moves relayed connections to a direct WebRTC route where the NATs allow one. The ends exchange their UDP addresses
 * over the connection itself, and learn the public ones from their relay. The connection keeps its relayed address, so
 * a worker gains no second host identity.
 */
export class HolePunching {
  readonly #init: HolePunchingInit
  readonly #attempts = new WeakMap<Link, Attempts>()
  /** Separate, because all peers behind a relay share its address. */
  readonly #rates = { allowlisted: new HostRates(LIMITS.holePunchRate), untrusted: new HostRates(LIMITS.holePunchRate) }
  readonly #stop = new AbortController()
  #library: ReturnType<typeof loadWebRtc> | 'missing' | undefined
  #timer: NodeJS.Timeout | undefined

  constructor(init: HolePunchingInit) {
    this.#init = init
  }

  async start(): Promise<void> {
    const { node, working, log } = this.#init
    await serveJsonRequests(node, HOLE_PUNCH, log, async (offer, connection) => await this.#answer(offer, connection))
    this.#timer = setInterval(() => {
      for (const connection of working()) this.consider(connection)
    }, POLL_MS).unref()
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    clearInterval(this.#timer)
  }

  /** Starts an attempt if this node has dialled the connection through a relay, and one is due. */
  consider(connection: Connection): void {
    const link = connection.direction === 'outbound' ? linkOf(connection) : undefined
    if (link === undefined || link.carrier instanceof WebRtcCarrier) return
    const { isRunning, notBefore } = this.#attemptsOf(link)
    if (!isRunning && performance.now() >= notBefore) void this.#offer(link, connection)
  }

  async #offer(link: Link, connection: Connection): Promise<void> {
    const { resumption } = this.#init.node.services.relays
    const attempts = this.#attemptsOf(link)
    attempts.isRunning = true
    const carrier = (await resumption.canMove(link)) ? this.#newCarrier(link, connection) : undefined
    if (carrier === undefined) return void (attempts.isRunning = false)
    await this.#attempt(link, connection, carrier, async signal => {
      const answer = await sendJsonRequest(connection, HOLE_PUNCH, await carrier.describe(), signal)
      if (answer === null) throw new Error('the peer declines')
      carrier.connect(this.#withDialable(answer, connection))
      await carrier.opened(signal)
      await resumption.move(link, carrier)
    })
  }

  async #answer(offer: Description, connection: Connection): Promise<Description | null> {
    const link = connection.direction === 'inbound' ? linkOf(connection) : undefined
    if (link === undefined || this.#attemptsOf(link).isRunning || !this.#admits(connection)) return null
    const carrier = this.#newCarrier(link, connection)
    if (carrier === undefined) return null
    const answer = Promise.withResolvers<Description | null>()
    void this.#attempt(link, connection, carrier, async signal => {
      carrier.connect(this.#withDialable(offer, connection))
      answer.resolve(await carrier.describe())
      await this.#init.node.services.relays.resumption.accept(carrier, signal)
    }).then(() => answer.resolve(null))
    return await answer.promise
  }

  async #attempt(
    link: Link,
    { remotePeer }: Connection,
    carrier: WebRtcCarrier,
    work: (signal: AbortSignal) => Promise<void>
  ): Promise<void> {
    const { log } = this.#init
    const peer = remotePeer.toString()
    const attempts = this.#attemptsOf(link)
    attempts.isRunning = true
    try {
      await work(deadline(ATTEMPT_MS, this.#stop.signal))
      attempts.failures = 0
      log.info({ peer }, 'the connection has left the relay for a direct route')
    } catch (error) {
      carrier.abort(toError(error))
      const isNews = attempts.failures++ === 0 && link.status === 'open' && !this.#stop.signal.aborted
      log[isNews ? 'info' : 'debug']({ peer, why: errorMessage(error) }, 'no direct route: traffic stays on the relay')
    } finally {
      attempts.isRunning = false
      attempts.notBefore = performance.now() + backoff(RETRY, attempts.failures + 1, Math.random())
    }
  }

  #admits({ remotePeer, remoteAddr }: Connection): boolean {
    const now = performance.now()
    const rates = this.#init.isAllowlisted(remotePeer.toString()) ? this.#rates.allowlisted : this.#rates.untrusted
    return rates.of(hostAt(remoteAddr), now).tryTake(now)
  }

  /** Returns undefined without the library, or without a relay on another machine. */
  #newCarrier(link: Link, connection: Connection): WebRtcCarrier | undefined {
    const relay = this.#relayAddress(connection)
    if (relay === undefined || scopeOf(relay.ip) === 'loopback' || this.#library === 'missing') return undefined
    try {
      this.#library ??= loadWebRtc()
      return new WebRtcCarrier(this.#library, link, relay)
    } catch (error) {
      this.#library ??= 'missing'
      const why = errorMessage(error).split('\n')[0]
      const remedy = /GLIBC/.test(inspect(error))
        ? 'direct connections need a system with glibc 2.30 or later'
        : 'install Nightshift again with its optional dependencies'
      this.#init.log.warn({ why, remedy }, 'WebRTC is not available: traffic stays on the relay')
      return undefined
    }
  }

  #relayAddress({ remoteAddr }: Connection): DialAddress | undefined {
    const relay = relayOf(remoteAddr)
    const toRelay = this.#init.node
      .getConnections()
      .find(other => other.remotePeer.toString() === relay && !isRelayed(other.remoteAddr))
    return toRelay === undefined ? undefined : endpointOf(resolvedRemoteAddress(toRelay))
  }

  /** Applies the dial policy, or a peer could direct this node's packets at its LAN or flood a third party. */
  #withDialable(description: Description, { remotePeer }: Connection): Description {
    const { policy, isAllowlisted } = this.#init
    const isOwn = isAllowlisted(remotePeer.toString())
    const isDialable = ({ ip, port }: DialAddress): boolean => {
      if (isIP(ip) === 0 || scopeOf(plainIp(ip)) === 'loopback') return false
      const address = multiaddr(multiaddrText({ ip, port }))
      return isOwn || (policy.mayDial(address) && policy.takeDial(address, performance.now()))
    }
    return { ...description, candidates: description.candidates.filter(isDialable) }
  }

  #attemptsOf(link: Link): Attempts {
    return this.#attempts.getOrInsertComputed(link, () => ({ isRunning: false, failures: 0, notBefore: 0 }))
  }
}
