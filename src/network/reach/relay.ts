import { RELAY_V2_HOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection, IdentifyResult, Libp2p, PeerId } from '@libp2p/interface'
import type { Ping } from '@libp2p/ping'
import { errorMessage } from '../../model/errors.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { deadline } from '../../util/deadline.ts'
import { hostOrPeer, isRelayed } from '../addresses.ts'
import { toError } from '../stream-io.ts'
import type { OwnAddresses } from '../libp2p/own-addresses.ts'
import { withId, RelayTransport } from '../libp2p/relay-transport.ts'
import type { NetworkContext } from '../context.ts'

const POLL_MS = 10_000
/** A relay that answers no ping for this long is given up. A busy one can stall for 30 s. */
const SILENCE_MS = 35_000
/** Debounces identify events, which peers can repeat, since each poll scans all connections. */
const DEBOUNCE_MS = 500
/** Concurrent relays, on different hosts, so that no single one can isolate this node. */
const RELAYS = 3
/** How long a relay that refused is skipped, provided another is in use. */
const REFUSED_MS = 10 * 60_000

interface RelayKeeperInit extends NetworkContext<'node' | 'clock' | 'log'> {
  readonly pings?: Ping
  readonly own: OwnAddresses
  readonly relays: RelayTransport
  /** whether a peer has a configured address; default never */
  readonly isConfigured?: (peer: string) => boolean
}

/**
 * Maintains reservations at a few relays while this node cannot be dialled. A reservation is lost with its connection,
 * so this polls every ten seconds and when a peer connects.
 */
export class RelayKeeper {
  readonly #init: RelayKeeperInit
  /** when each relay refused a reservation */
  readonly #refused = new BoundedMap<string, number>(256)
  #wanted = false
  #stopped = false
  #working: Promise<void> | undefined
  #timer: NodeJS.Timeout | undefined
  #debounce: NodeJS.Timeout | undefined
  readonly #onIdentify = ({ detail }: CustomEvent<IdentifyResult>): void => {
    if (!this.#wanted || !detail.protocols.includes(RELAY_V2_HOP_CODEC)) return
    this.#debounce ??= setTimeout(() => {
      this.#debounce = undefined
      this.poll()
    }, DEBOUNCE_MS).unref()
  }

  constructor(init: RelayKeeperInit) {
    this.#init = init
  }

  start(): void {
    this.#init.relays.onNotRenewed = (relay, { message: why }) =>
      this.#init.log.warn({ relay, why }, 'a relay has not renewed the reservation; retrying')
    this.#init.node.addEventListener('peer:identify', this.#onIdentify)
    this.#timer = setInterval(() => {
      for (const { connection } of this.#init.relays.held()) this.#checkAlive(connection)
      this.poll()
    }, POLL_MS)
    this.#timer.unref()
  }

  async stop(): Promise<void> {
    this.#stopped = true
    clearInterval(this.#timer)
    clearTimeout(this.#debounce)
    this.#init.node.removeEventListener('peer:identify', this.#onIdentify)
    await this.#working
  }

  /** Enables relaying, or disables it and releases the reservations. */
  want(wanted: boolean): void {
    this.#wanted = wanted
    this.poll()
  }

  /** The first relay in use and its reservation's expiry. */
  view(): { readonly peer: string; readonly expires: number } | undefined {
    const [first] = this.#wanted ? this.#init.relays.held() : []
    return first === undefined ? undefined : { peer: first.connection.remotePeer.toString(), expires: first.expires }
  }

  /** Acquires missing reservations, or releases unwanted ones. */
  poll(): void {
    if (this.#stopped || this.#working !== undefined) return
    this.#working = this.#reconcile()
      .catch((error: unknown) => this.#init.log.debug({ why: errorMessage(toError(error)) }, 'no relay could be found'))
      .finally(() => {
        this.#working = undefined
      })
  }

  /** The connection is otherwise idle: it would time out, or stay open unnoticed after this node's address changed. */
  #checkAlive(connection: Connection): void {
    const signal = deadline(SILENCE_MS)
    this.#init.pings?.ping(connection.remotePeer, { signal }).catch(() => {
      if (signal.aborted) connection.abort(new Error('the relay does not answer'))
    })
  }

  async #reconcile(): Promise<void> {
    const { node, own, relays, isConfigured, log, clock } = this.#init
    if (!this.#wanted) return await relays.closeListeners()
    // Skip a host after one refusal: each can take seconds, and a host can run any number of relays.
    const refusing = new Set<string>()
    for (const connection of await this.#candidates()) {
      const peer = connection.remotePeer.toString()
      const host = hostOrPeer(connection)
      const held = relays.held().map(reservation => hostOrPeer(reservation.connection))
      if (this.#stopped) return
      if (!this.#isNeeded(connection)) continue
      // libp2p may use any of the connections to this peer.
      const isHeld = node.getConnections(connection.remotePeer).some(any => held.includes(hostOrPeer(any)))
      const isSpare = refusing.has(host) || isHeld || (held.length > 0 && this.#hasRefused(peer))
      if (isSpare && isConfigured?.(peer) !== true) continue
      try {
        await own.listen(`${withId(connection.remoteAddr, connection.remotePeer)}/p2p-circuit`)
        this.#refused.delete(peer)
        log.info({ relay: peer, addresses: own.relayed().map(String) }, 'others reach this node through a relay')
      } catch (error) {
        refusing.add(host)
        this.#refused.set(peer, clock.now())
        log.debug({ relay: peer, why: errorMessage(toError(error)) }, 'relay reservation failed')
      }
    }
  }

  /**
   * A configured relay is always needed: workers were given that address, and untrusted relays could fill all slots.
   */
  #isNeeded({ remotePeer }: Connection): boolean {
    const { relays, isConfigured } = this.#init
    const peer = remotePeer.toString()
    return (
      relays.reservationExpiry(peer) === undefined && (relays.held().length < RELAYS || isConfigured?.(peer) === true)
    )
  }

  #hasRefused(peer: string): boolean {
    return this.#init.clock.now() - (this.#refused.get(peer) ?? -Infinity) < REFUSED_MS
  }

  /** Connected peers that serve as relays. Those that refused come last, so that a full relay does not block others. */
  async #candidates(): Promise<Connection[]> {
    const { node } = this.#init
    const direct = node
      .getConnections()
      .filter(
        connection => !isRelayed(connection.remoteAddr) && connection.limits === undefined && this.#isNeeded(connection)
      )
    const serving = await Promise.all(direct.map(async connection => await serves(node, connection.remotePeer)))
    const refusedAt = (connection: Connection): number => this.#refused.get(connection.remotePeer.toString()) ?? 0
    return direct.filter((_, index) => serving[index] === true).sort((a, b) => refusedAt(a) - refusedAt(b))
  }
}

async function serves(node: Libp2p, peer: PeerId): Promise<boolean> {
  try {
    return (await node.peerStore.get(peer)).protocols.includes(RELAY_V2_HOP_CODEC)
  } catch {
    // The peer is gone or not identified yet.
    return false
  }
}
