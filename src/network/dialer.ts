import type { Connection, PeerId, PeerInfo } from '@libp2p/interface'
import type { OpenConnectionOptions } from '@libp2p/interface-internal'
import type { Multiaddr } from '@multiformats/multiaddr'
import { errorMessage } from '../model/errors.ts'
import type { UnreachedPeer } from '../protocol/transport.ts'
import { type Backoff, backoff } from '../util/backoff.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { countsOf } from '../util/counts.ts'
import { deadline } from '../util/deadline.ts'
import { endpointOf, hostNetwork, dialTargetOf, isRelayed, peerOf, memoizeByAddress, withPeer } from './addresses.ts'
import { dialRoutes } from './dial-routes.ts'
import { type DialFailure, explainDialError } from './dial-errors.ts'
import { toError } from './stream-io.ts'
import type { NetworkContext } from './context.ts'

/**
 * A connection that lasts this long resets the backoff. With a higher threshold, each drop of a flaky link would cost
 * 30 s.
 */
const STABLE_MS = 5000
const DIAL_TIMEOUT_MS = 10_000
/** With jitter the first wait is 0.2 s at most, the longest 30 s. */
const REDIAL: Backoff = { firstMs: 130, maxMs: 20_000 }
/** How often configured addresses are retried while the peer is connected by another route. */
const FAILBACK_INTERVAL_MS = 10_000
const MAX_DISCOVERED = 256
const MAX_FOUND_ADDRESSES = 8
/** Discovered addresses are untrusted and must not make this node flood an unrelated host. */
const MAX_FOUND_PER_HOST = 4
const ATTEMPTS = { found: 3, seen: 11 } as const

interface Target {
  /** configured addresses, retried indefinitely; empty for a discovered peer */
  configured: readonly Multiaddr[]
  /** discovered, untrusted addresses, newest first */
  found: readonly Multiaddr[]
  /** id of the peer, from the address or the first connection */
  peer: string | undefined
  failures: number
  /** consecutive short-lived connections */
  brief: number
  connectedAt?: number
  /** has ever been connected */
  seen: boolean
  /** has connected by another route since the configured addresses were last tried */
  usedOtherRoute: boolean
  /** the last dial to the configured addresses failed */
  isAway?: boolean
  /** address of the last successful dial */
  reachedAt?: Multiaddr
  dialing: boolean
  timer?: NodeJS.Timeout
  /** why the last dial failed, and when the failures began */
  lastFailure?: DialFailure & { readonly since: number }
  /** why this node is closing the connection */
  closing?: DialFailure
}

interface DialerInit extends NetworkContext<'node' | 'clock' | 'random' | 'log'> {
  /** this node is part of a private network; default false */
  readonly inPrivate?: boolean
  /** whether our outbound connection replaces the peer's inbound one; default never */
  readonly outranks?: (peer: string) => boolean
}

/**
 * Maintains connections to configured peers, and to discovered ones while they are reachable. One dial per peer at a
 * time, with backoff.
 */
export class Dialer {
  readonly #init: DialerInit
  readonly #targets = new Set<Target>()
  /** discovered peers not worth redialling */
  readonly #ignored = new BoundedMap<string, true>(MAX_DISCOVERED)
  readonly #configuredConnections = new WeakSet<Connection>()
  readonly #stop = new AbortController()
  #timer: NodeJS.Timeout | undefined
  readonly #onConnect = (event: CustomEvent<PeerId>): void => this.#connected(event.detail.toString())
  readonly #onDisconnect = (event: CustomEvent<PeerId>): void => this.#lost(event.detail.toString())

  constructor(init: DialerInit) {
    this.#init = init
  }

  /** Keeps dialling these addresses until `stop`. */
  start(addresses: readonly Multiaddr[]): void {
    this.#init.node.addEventListener('peer:connect', this.#onConnect)
    this.#init.node.addEventListener('peer:disconnect', this.#onDisconnect)
    for (const target of targetsOf(addresses)) this.#add(target)
    this.#timer = setInterval(() => {
      for (const target of this.#targets) void this.#failBack(target)
    }, FAILBACK_INTERVAL_MS).unref()
  }

  addConfigured(addresses: readonly Multiaddr[]): void {
    for (const target of targetsOf(addresses)) {
      const { peer, configured } = target
      if (peer !== undefined && this.isConfigured(peer)) this.reconfigure(peer, configured)
      else this.#add(target)
    }
  }

  removeConfigured(peer: string): void {
    for (const target of this.#targets) if (target.peer === peer) this.#remove(target)
  }

  /** Replaces the configured addresses of a peer, from its next dial on. */
  reconfigure(peer: string, addresses: readonly Multiaddr[]): void {
    for (const target of this.#targets) if (target.peer === peer && !isDiscovered(target)) target.configured = addresses
  }

  isWanted(peer: string): boolean {
    return [...this.#targets].some(target => target.peer === peer)
  }

  isConfigured(peer: string): boolean {
    return [...this.#targets].some(target => target.peer === peer && !isDiscovered(target))
  }

  hasConfiguredRoute(peer: string): boolean {
    return this.isConfigured(peer) && ![...this.#targets].some(target => target.peer === peer && target.isAway === true)
  }

  /** Dials a discovered peer unless it is ignored. For a known, disconnected peer, adds the addresses. */
  addDiscovered({ id, multiaddrs }: PeerInfo): void {
    const peer = id.toString()
    const isSelf = peer === this.#init.node.peerId.toString()
    if (this.#stop.signal.aborted || this.#ignored.has(peer) || multiaddrs.length === 0 || isSelf) return
    // Drop addresses with another peer id: that peer would take over the target, and this one would not be redialled.
    const own = multiaddrs.map(address => withPeer(address, peer)).filter(address => peerOf(address) === peer)
    const found = new Map(own.map(address => [dialTargetOf(address), address] as const))
    const addresses = [...found.values()].slice(0, MAX_FOUND_ADDRESSES)
    const known = [...this.#targets]
    const same = known.filter(target => target.peer === peer)
    for (const target of same) this.#addAddresses(target, addresses)
    if (same.length > 0) return
    const silent = countByHost(known.filter(target => isDiscovered(target) && !target.seen))
    const free = addresses.filter(address => (silent.get(hostOf(address)) ?? 0) < MAX_FOUND_PER_HOST)
    const target = newTarget([], free, peer)
    if (free.length > 0 && this.#makeCapacityFor(target)) this.#add(target)
  }

  /**
   * At capacity, evicts the newest target of the host with the most, since keys are free (Sybil attack). Anyone can
   * advertise peers for any host, so connected targets are spared while at least half are disconnected. Eviction
   * closes no connection.
   */
  #makeCapacityFor(target: Target): boolean {
    const discovered = [...this.#targets].filter(isDiscovered)
    if (discovered.length < MAX_DISCOVERED) return true
    const counts = countByHost(discovered)
    const countOf = (of: Target): number => Math.max(...[...hostsOf(of)].map(host => counts.get(host) ?? 0))
    const disconnected = discovered.filter(({ connectedAt }) => connectedAt === undefined)
    const candidates = disconnected.length >= MAX_DISCOVERED / 2 ? disconnected : discovered
    const victim = candidates.reduce((a, b) => (countOf(b) >= countOf(a) ? b : a))
    if (countOf(victim) <= countOf(target) + 1) return false
    this.#remove(victim)
    return true
  }

  /** Stops dialling a discovered peer and ignores it from now on; false for any other peer. */
  forget(peer: string): boolean {
    const target = [...this.#targets].find(known => known.peer === peer && isDiscovered(known))
    if (target === undefined) return false
    this.#ignored.set(peer, true)
    this.#remove(target)
    return true
  }

  /** Records why this node is about to disconnect a peer. */
  explainClose(peer: string, lastFailure: DialFailure): void {
    for (const target of this.#targets) if (target.peer === peer) target.closing = lastFailure
  }

  /** Configured peers that are not connected or whose connections never last, and why. */
  unreached(): readonly UnreachedPeer[] {
    const found: UnreachedPeer[] = []
    for (const { configured, peer, lastFailure, connectedAt } of this.#targets) {
      const isStable = connectedAt !== undefined && this.#init.clock.now() - connectedAt >= STABLE_MS
      if (configured.length === 0 || lastFailure === undefined || isStable) continue
      found.push({ addresses: configured.map(String), ...(peer === undefined ? {} : { peer }), ...lastFailure })
    }
    return found
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    clearInterval(this.#timer)
    this.#init.node.removeEventListener('peer:connect', this.#onConnect)
    this.#init.node.removeEventListener('peer:disconnect', this.#onDisconnect)
    for (const target of this.#targets) this.#remove(target)
  }

  #addAddresses(target: Target, found: readonly Multiaddr[]): void {
    if (target.connectedAt !== undefined) return
    const before = [...target.configured, ...target.found].map(String)
    const fresh = found.filter(address => !before.includes(address.toString()))
    if (fresh.length === 0) return
    target.found = [...fresh, ...target.found].slice(0, MAX_FOUND_ADDRESSES)
    this.#schedule(target, 0)
  }

  #add(target: Target): void {
    this.#targets.add(target)
    this.#schedule(target, 0)
  }

  #remove(target: Target): void {
    clearTimeout(target.timer)
    this.#targets.delete(target)
  }

  #schedule(target: Target, ms: number): void {
    clearTimeout(target.timer)
    target.timer = setTimeout(() => void this.#dial(target), ms)
  }

  async #dial(target: Target): Promise<void> {
    if (target.dialing || target.connectedAt !== undefined || this.#stop.signal.aborted) return
    target.dialing = true
    try {
      const connection = await this.#reach(target)
      target.peer = connection.remotePeer.toString()
      target.connectedAt = this.#init.clock.now()
      target.seen = true
      target.reachedAt = connection.remoteAddr
      // No event reports a connection lost before the peer id was known.
      if (connection.status !== 'open') this.#retry(target, { why: 'the connection was closed at once' })
    } catch (error) {
      this.#retry(target, explainDialError(error, this.#init.inPrivate === true, DIAL_TIMEOUT_MS / 1000))
    } finally {
      target.dialing = false
    }
  }

  /** Dials configured addresses first, so that untrusted ones cannot use up their timeout. */
  async #reach(target: Target): Promise<Connection> {
    const { configured, found } = target
    if (configured.length === 0) return await this.#open(found)
    try {
      return await this.#openConfigured(target, configured)
    } catch (error) {
      target.isAway = true
      if (found.length === 0 || this.#stop.signal.aborted) throw error
      // Report the error for the configured address.
      return await this.#open(found).catch(() => Promise.reject(toError(error)))
    }
  }

  async #open(addresses: readonly Multiaddr[]): Promise<Connection> {
    return await this.#init.node.dial([...addresses], { signal: deadline(DIAL_TIMEOUT_MS, this.#stop.signal) })
  }

  async #openConfigured(
    target: Target,
    configured: readonly Multiaddr[],
    options?: OpenConnectionOptions
  ): Promise<Connection> {
    // libp2p may return an existing connection.
    const before = this.#init.node.getConnections()
    const signal = deadline(DIAL_TIMEOUT_MS, this.#stop.signal)
    const connection = await dialRoutes(this.#init.node, configured, { ...options, signal })
    if (before.includes(connection)) return connection
    this.#configuredConnections.add(connection)
    target.usedOtherRoute = target.isAway = false
    return connection
  }

  /**
   * Fails back to a configured address and closes other routes. A relay, or anyone who proxies the connection (which
   * needs no key), could otherwise throttle it indefinitely.
   */
  async #failBack(target: Target): Promise<void> {
    const { node, outranks, log } = this.#init
    const { peer, usedOtherRoute } = target
    target.usedOtherRoute = false
    const direct = target.configured.filter(address => !isRelayed(address))
    if (peer === undefined || direct.length === 0) return
    const open = (): Connection[] => node.getConnections().filter(({ remotePeer }) => remotePeer.toString() === peer)
    // The connection may have been opened to relay to another peer.
    const isConfiguredRoute = (c: Connection): boolean =>
      c.direction === 'outbound' && direct.some(a => a.equals(c.remoteAddr))
    if (open().length > 0 && open().every(isConfiguredRoute)) return void (target.isAway = false)
    // Also try between short-lived connections, since each one postpones the regular dial.
    if (open().length === 0 && !usedOtherRoute) return
    if (open().some(connection => this.#configuredConnections.has(connection))) return
    // Two nodes configured with each other would otherwise replace each other's connection forever.
    const isDialled = open().some(({ direction, remoteAddr }) => direction === 'inbound' && !isRelayed(remoteAddr))
    if (isDialled && outranks?.(peer) !== true) return
    try {
      const { remotePeer } = await this.#openConfigured(target, direct, { force: true })
      // An address without a peer id may now belong to another peer.
      target.peer = remotePeer.toString()
      if (target.peer !== peer) return
      for (const other of open())
        if (!this.#configuredConnections.has(other)) other.abort(new Error('switching to the configured address'))
    } catch (error) {
      target.configured = rotated(target.configured)
      log.debug({ peer, why: errorMessage(toError(error)) }, 'peer is unreachable at its configured address')
    }
  }

  #retry(target: Target, what: DialFailure): void {
    if (this.#stop.signal.aborted || !this.#targets.has(target)) return
    const { clock, log, random } = this.#init
    const { why, remedy } = target.closing ?? what
    target.closing = undefined
    if (target.connectedAt !== undefined) {
      // The peer was reachable, so only short-lived connections count towards the backoff.
      target.brief = clock.now() - target.connectedAt >= STABLE_MS ? 0 : target.brief + 1
      target.failures = target.brief
    }
    if (target.failures === 0) target.lastFailure = undefined
    target.lastFailure = {
      why,
      since: target.lastFailure?.since ?? clock.now(),
      ...(remedy === undefined ? {} : { remedy })
    }
    target.connectedAt = undefined
    const wait = backoff(REDIAL, ++target.failures, random.fraction())
    const about = {
      addresses: [...target.configured, ...target.found].map(String),
      peer: target.peer,
      why,
      remedy,
      retryInMs: Math.round(wait)
    }
    // Rotate, so that an address that accepts and then hangs does not always use up the timeout.
    target.configured = rotated(target.configured)
    target.found = rotated(target.found)
    if (isDiscovered(target) && target.failures >= (target.seen ? ATTEMPTS.seen : ATTEMPTS.found)) {
      this.#remove(target)
      log.debug(about, 'dropping a discovered peer until it is rediscovered')
      return
    }
    if (target.failures === 1) log.warn(about, 'a peer is not reachable; dialling it again')
    else log.debug(about, 'a peer is still not reachable')
    this.#schedule(target, wait)
  }

  #connected(peer: string): void {
    for (const target of this.#targets) {
      if (target.peer !== peer || target.connectedAt !== undefined) continue
      target.connectedAt = this.#init.clock.now()
      target.seen = true
      target.usedOtherRoute = true
      clearTimeout(target.timer)
    }
  }

  #lost(peer: string): void {
    for (const target of this.#targets) {
      if (target.peer === peer && target.connectedAt !== undefined)
        this.#retry(target, { why: 'the connection was lost' })
    }
  }
}

function targetsOf(addresses: readonly Multiaddr[]): Target[] {
  const groups = new Map<string, Multiaddr[]>()
  for (const address of addresses) {
    const key = peerOf(address) ?? address.toString()
    groups.set(key, [...(groups.get(key) ?? []), address])
  }
  return [...groups.values()].map(group => newTarget(group, [], group[0] === undefined ? undefined : peerOf(group[0])))
}

function newTarget(configured: readonly Multiaddr[], found: readonly Multiaddr[], peer: string | undefined): Target {
  return { configured, found, peer, failures: 0, brief: 0, seen: false, usedOtherRoute: false, dialing: false }
}

function rotated(addresses: readonly Multiaddr[]): readonly Multiaddr[] {
  return [...addresses.slice(1), ...addresses.slice(0, 1)]
}

function isDiscovered({ configured }: Target): boolean {
  return configured.length === 0
}

const hostOf = memoizeByAddress((address): string => {
  const endpoint = endpointOf(address)
  return endpoint === undefined ? address.toString() : hostNetwork(endpoint.ip)
})

/** The host where a discovered peer was reached, or else its advertised hosts. */
function hostsOf({ reachedAt, found }: Target): ReadonlySet<string> {
  return new Set((reachedAt === undefined ? found : [reachedAt]).map(hostOf))
}

function countByHost(targets: readonly Target[]): ReadonlyMap<string, number> {
  return countsOf(targets.flatMap(target => [...hostsOf(target)]))
}
