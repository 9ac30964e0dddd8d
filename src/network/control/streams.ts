import type { Connection, Stream } from '@libp2p/interface'
import { delay, unref } from '#timers'
import { asNightshiftError, errorMessage } from '../../model/errors.ts'
import type { Hello, Message } from '../../protocol/control.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { deadline } from '../../util/deadline.ts'
import { isRelayed } from '../addresses.ts'
import { ControlSession, type SessionContext } from './session.ts'
import { isToPublicRelay } from '../libp2p/public-relays.ts'
import { type Bans, PeerFault } from '../peer-faults.ts'
import { toError } from '../stream-io.ts'
import type { NetworkContext } from '../context.ts'

export const CONTROL_PROTOCOL = '/nightshift/control/1.0.0'
const REOPEN: Backoff = { firstMs: 100, maxMs: 5_000 }
const OPEN_TIMEOUT_MS = 10_000

interface ControlEvents {
  /** The control stream to a peer is ready; called again after every reconnect. */
  readonly onUp: (session: ControlSession) => void
  readonly onDown: (session: ControlSession, why: string) => void
  readonly onFrame: (frame: ReceivedFrame) => Promise<void>
}

interface ControlInit extends NetworkContext<'node' | 'random' | 'log'> {
  readonly context: SessionContext
  readonly bans: Bans
  readonly events: ControlEvents
  /** Whether the nodes need a control stream; those connected only for the DHT or relaying do not. */
  readonly isUseful: (peer: string, hello: Hello) => boolean
  /** whether event processing is stalled, which can last for days */
  readonly isHeldUp: () => boolean
  /** called for every Hello, even on a duplicate stream */
  readonly onHello?: (session: ControlSession) => void
  /** whether two workers with one key both run, and the newer must therefore be refused */
  readonly isDuplicate: (current: ControlSession, newer: ControlSession) => Promise<boolean>
  /** called before a peer is disconnected for a fault */
  readonly onFault: (peer: string, fault: PeerFault) => void
  /** resolves when peers may be served */
  readonly ready: Promise<void>
}

/** The control streams of a node: one per peer, opened by the dialler and re-opened while the connection lives. */
export class ControlStreams {
  readonly #init: ControlInit
  readonly #sessions = new Map<string, ControlSession>()
  readonly #running = new Set<ControlSession>()
  readonly #stop = new AbortController()
  readonly #onOpen = (event: CustomEvent<Connection>): void => {
    if (event.detail.direction === 'outbound' && !isToPublicRelay(event.detail)) void this.#keepOpen(event.detail)
  }

  constructor(init: ControlInit) {
    this.#init = init
  }

  async start(): Promise<void> {
    const { node } = this.#init
    await node.handle(CONTROL_PROTOCOL, async (stream, connection) => await this.#accept(stream, connection), {
      maxInboundStreams: 4,
      maxOutboundStreams: 4,
      runOnLimitedConnection: true
    })
    node.addEventListener('connection:open', this.#onOpen)
  }

  peers(): string[] {
    return [...this.#sessions.keys()]
  }

  sessions(): readonly ControlSession[] {
    return [...this.#sessions.values()]
  }

  send(peer: string, message: Message): boolean {
    try {
      return this.#sessions.get(peer)?.send(message) ?? false
    } catch (error) {
      return this.#logInvalidMessage(peer, message, error)
    }
  }

  async sendBehind(peer: string, message: Message, signal: AbortSignal): Promise<boolean> {
    try {
      return (await this.#sessions.get(peer)?.sendBehind(message, signal)) ?? false
    } catch (error) {
      return this.#logInvalidMessage(peer, message, error)
    }
  }

  #logInvalidMessage(peer: string, message: Message, error: unknown): false {
    const { code, message: why } = asNightshiftError(error)
    this.#init.log.error(
      { peer, code, why, kind: Object.keys(message)[0] },
      'a message was not sent: every peer would refuse it'
    )
    return false
  }

  /**
   * Disconnects a peer for a protocol violation; repeated offences ban it temporarily.
   * @param inactiveConnection the faulty connection, if not the active one. A man in the middle may be stalling it.
   */
  punish(peer: string, fault: PeerFault, inactiveConnection?: Connection): void {
    const { bans, log, onFault } = this.#init
    onFault(peer, fault)
    const banned = fault.offence && bans.countOffence(peer)
    log.warn({ peer, code: fault.code, reason: fault.reason, banned }, `peer disconnected: ${fault.message}`)
    if (inactiveConnection === undefined || fault.offence) this.close(peer, fault.message)
    else inactiveConnection.abort(fault)
  }

  /**
   * Resets the control stream and all connections to a peer. After a graceful close, the kernel would hold megabytes
   * of unaccounted send buffer for minutes if the peer has stopped reading.
   */
  close(peer: string, why: string = 'no longer needed'): void {
    this.#drop(peer, new Error(why))
    for (const connection of this.#init.node.getConnections()) {
      if (connection.remotePeer.toString() === peer) connection.abort(new Error(why))
    }
  }

  /** Closes all streams without emitting events. */
  async stop(): Promise<void> {
    this.#stop.abort(new Error('the node is closing'))
    this.#init.node.removeEventListener('connection:open', this.#onOpen)
    for (const session of this.#running) session.end(new Error('the node is closing'))
    await this.#init.node.unhandle(CONTROL_PROTOCOL)
  }

  async #accept(stream: Stream, connection: Connection): Promise<void> {
    if (connection.direction !== 'inbound' || this.#stop.signal.aborted) {
      stream.abort(new Error('control streams are opened by the dialler'))
      return
    }
    const session = new ControlSession(stream, connection, this.#init.context)
    await this.#serve(session)
    // Nodes of the same role stay connected without a stream, for the DHT or relaying.
    if (session.isOfOtherRole && connection.status === 'open') this.#closeUnlessReopened(connection)
  }

  /** A man in the middle could suppress the close, leaving a dead connection as the route to the peer. */
  #closeUnlessReopened(connection: Connection): void {
    unref(
      setTimeout(() => {
        if (![...this.#running].some(session => session.connection === connection))
          connection.abort(new Error('the peer has not opened its control stream again'))
      }, OPEN_TIMEOUT_MS)
    )
  }

  async #keepOpen(connection: Connection): Promise<void> {
    let failures = 0
    while (connection.status === 'open' && !this.#stop.signal.aborted) {
      const openedAt = performance.now()
      try {
        const stream = await connection.newStream(CONTROL_PROTOCOL, {
          signal: deadline(OPEN_TIMEOUT_MS),
          runOnLimitedConnection: true
        })
        const session = new ControlSession(stream, connection, this.#init.context)
        await this.#serve(session)
        if (session.useless) return
      } catch (error) {
        this.#init.log.debug(
          { peer: connection.remotePeer.toString(), why: errorMessage(toError(error)) },
          'no control stream could be opened'
        )
        // Without a control stream there is no liveness check, so a man in the middle could blackhole the connection.
        if (toError(error).name !== 'UnsupportedProtocolError') return connection.abort(toError(error))
      }
      failures = performance.now() - openedAt > REOPEN.maxMs ? 1 : failures + 1
      const wait = backoff(REOPEN, failures, this.#init.random.fraction())
      await delay(wait, this.#stop.signal).catch(() => undefined)
    }
  }

  async #serve(session: ControlSession): Promise<void> {
    this.#running.add(session)
    await this.#init.ready
    const why = this.#stop.signal.aborted
      ? toError(this.#stop.signal.reason)
      : await session.run({
          onHello: greeted => this.#init.onHello?.(greeted),
          onUp: async up => await this.#up(up),
          onFrame: async frame => {
            await this.#emit(async () => await this.#init.events.onFrame(frame))
          }
        })
    this.#running.delete(session)
    if (this.#stop.signal.aborted) return
    const isInUse = this.#sessions.get(session.peer) === session
    if (why instanceof PeerFault) this.punish(session.peer, why, isInUse ? undefined : session.connection)
    else if (isInUse) this.#drop(session.peer, why)
  }

  async #up(session: ControlSession): Promise<boolean> {
    if (session.connection.direction === 'outbound' && !this.#init.isUseful(session.peer, session.hello)) {
      session.useless = true
      return false
    }
    // While stalled, each reconnect of an untrusted peer would leave events and frames in memory. It retries later.
    if (this.#init.isHeldUp() && this.#init.context.untrustedWeight(session.peer) > 0) return false
    const rival = this.#sessions.get(session.peer)
    const isContested = rival !== undefined && isOtherWorkerProcess(session.hello, rival.hello)
    if (isContested && ((await this.#init.isDuplicate(rival, session)) || session.connection.status !== 'open')) {
      session.connection.abort(new Error('another machine with this identity is connected'))
      return false
    }
    const current = this.#sessions.get(session.peer)
    const hasRestarted = isContested && current === rival
    if (current !== undefined && !hasRestarted && !this.#prefers(session, current)) {
      session.connection.abort(new Error('another connection to the peer is kept'))
      return false
    }
    if (current !== undefined) {
      const why = new Error('a newer connection to the peer is kept')
      this.#drop(session.peer, why)
      if (current.connection !== session.connection) current.connection.abort(why)
    }
    this.#sessions.set(session.peer, session)
    void this.#emit(() => this.#init.events.onUp(session))
    return this.#sessions.get(session.peer) === session
  }

  /**
   * Breaks the tie between duplicate streams, identically on both sides: direct over relayed; then the one dialled by
   * the worker, whose route may be configured, or by the lower peer id; then the newer.
   */
  #prefers(newer: ControlSession, current: ControlSession): boolean {
    const relayed = ({ connection }: ControlSession): boolean => isRelayed(connection.remoteAddr)
    if (relayed(newer) !== relayed(current)) return relayed(current)
    const { self, hello } = this.#init.context
    const { role } = hello()
    const isPreferredDialer = role === newer.hello.role ? self < newer.peer : role === 'worker'
    const { direction } = newer.connection
    return direction === current.connection.direction || direction === (isPreferredDialer ? 'outbound' : 'inbound')
  }

  #drop(peer: string, why: Error): void {
    const session = this.#sessions.get(peer)
    if (session === undefined) return
    this.#sessions.delete(peer)
    session.end(why)
    void this.#emit(() => this.#init.events.onDown(session, why.message))
  }

  async #emit(event: () => void | Promise<void>): Promise<void> {
    if (this.#stop.signal.aborted) return
    try {
      await event()
    } catch (error) {
      this.#init.log.error({ err: error }, 'an event of the network could not be handled')
    }
  }
}

function isOtherWorkerProcess(newer: Hello, current: Hello): boolean {
  if (newer.role !== 'worker' || newer.instance === undefined || current.instance === undefined) return false
  return newer.instance !== current.instance
}
