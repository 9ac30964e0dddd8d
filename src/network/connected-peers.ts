import { unref } from '#timers'
import type { Clock } from '../model/services.ts'
import type { PeerIntroduction } from '../protocol/transport.ts'
import { deadline } from '../util/deadline.ts'
import type { ControlSession } from './control/session.ts'
import type { Pings } from './pings.ts'

const CHECK_MS = 5_000
/** Only peers idle for this long are pinged. */
const IDLE_MS = 10_000
const PING_TIMEOUT_MS = 10_000
/** Consecutive lost pings before disconnecting. A busy peer's event loop can stall for 30 s. */
const MAX_LOST_PINGS = 3

interface ConnectedPeer {
  readonly session: ControlSession
  /** the peer's wall clock minus our monotonic clock, so that later changes to our wall clock show as skew */
  readonly clockOffsetMs: number | undefined
  lostPings: number
  isPinged: boolean
}

interface ConnectedPeersInit {
  readonly node: { readonly services: { readonly ping: Pick<Pings, 'ping'> } }
  readonly clock: Clock
  readonly onDead: (session: ControlSession, quietMs: number) => void
}

/**
 * Tracks the Hello and liveness of peers with a control stream. TCP takes 15 minutes to detect a dead link, and
 * libp2p's monitor gives up after one lost ping, too soon for a loaded machine.
 */
export class ConnectedPeers {
  readonly #init: ConnectedPeersInit
  readonly #peers = new Map<string, ConnectedPeer>()
  readonly #stop = new AbortController()
  readonly #timer: NodeJS.Timeout

  constructor(init: ConnectedPeersInit) {
    this.#init = init
    this.#timer = unref(setInterval(() => this.#checkQuietPeers(), CHECK_MS))
  }

  add(session: ControlSession): void {
    const { sentAt } = session.hello
    const clockOffsetMs = sentAt === undefined ? undefined : sentAt - performance.now()
    this.#peers.set(session.peer, { session, clockOffsetMs, lostPings: 0, isPinged: false })
  }

  delete(peer: string): void {
    this.#peers.delete(peer)
  }

  introductions(): readonly PeerIntroduction[] {
    return [...this.#peers.values()].map(({ session, clockOffsetMs }) => ({
      peer: session.peer,
      role: session.hello.role,
      agent: session.hello.agent,
      ...(clockOffsetMs === undefined
        ? {}
        : { clockAheadMs: Math.round(clockOffsetMs + performance.now() - Date.now()) })
    }))
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    clearInterval(this.#timer)
  }

  #checkQuietPeers(): void {
    const now = this.#init.clock.now()
    for (const peer of this.#peers.values()) {
      if (now - peer.session.lastFrameAt < IDLE_MS) peer.lostPings = 0
      else if (!peer.isPinged) void this.#checkAlive(peer)
    }
  }

  async #checkAlive(peer: ConnectedPeer): Promise<void> {
    const { node, clock, onDead } = this.#init
    const { session } = peer
    const timeout = deadline(PING_TIMEOUT_MS, this.#stop.signal)
    peer.isPinged = true
    // Only a timeout counts as lost; a closed connection reports itself.
    const isAlive = await node.services.ping.ping(session.connection.remotePeer, { signal: timeout }).then(
      () => true,
      () => !timeout.aborted
    )
    peer.isPinged = false
    // Do not close a newer session because the old one timed out.
    if (this.#stop.signal.aborted || this.#peers.get(session.peer) !== peer) return
    peer.lostPings = isAlive ? 0 : peer.lostPings + 1
    if (peer.lostPings >= MAX_LOST_PINGS) onDead(session, clock.now() - session.lastFrameAt)
  }
}
