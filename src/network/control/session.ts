import type { Connection, Stream } from '@libp2p/interface'
import { Limiter } from '../../limits/limiter.ts'
import { TokenBucket } from '../../limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Clock, Signer } from '../../model/services.ts'
import type { Hello, Message } from '../../protocol/control.ts'
import { isPeerId } from '../../protocol/signing.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { deadline, Watchdog } from '../../util/deadline.ts'
import { encodeMessage, openFrame, weightOf } from './frames.ts'
import { Outbox } from './outbox.ts'
import { siteAt } from '../limits/connection-places.ts'
import { type HostRates, type Share, Throttle } from '../limits/host-rates.ts'
import { PeerFault } from '../peer-faults.ts'
import { framed, StreamReader, toError, untilClosed } from '../stream-io.ts'
import { firstReleaseMismatch, firstReleaseRefusal, isFirstReleaseHello, versionMismatch } from './versions.ts'

const HELLO_DEADLINE_MS = 10_000
/** How long a node that was dialled waits for the peer's Hello before it sends its own. */
const DIALLER_FIRST_MS = 2000
const PART_DEADLINE_MS = 2_000
const READ_AHEAD_BYTES = 512 * 1024
/** The frame with a Hello. It is decoded before the peer can be told to wait. */
const HELLO_BYTES = 2 * 1024
/** Of a stranger, see `#handOn`. */
const MESSAGES_AT_ONCE = 32
/** Longer frames of strangers take turns, see `#turnFor`. */
const SHORT_FRAME_BYTES = 16 * 1024
/** So long what a stranger has sent is still handed on after its stream has ended. */
const LAST_WORDS_MS = 2_000

export interface SessionContext {
  readonly self: string
  readonly sign: Signer['sign']
  readonly hello: () => Hello
  readonly clock: Clock
  /** the part of what a peer sends that counts against the strangers of its host, however many keys it has there */
  readonly strangeness: (peer: string) => number
  /** the rates of hosts that a peer counts in, see `STRANGERS_RATE` */
  readonly ratesOf: (peer: string) => HostRates
  /** what waits to be sent to all strangers */
  readonly backlogs: Backlogs
  /** the turns of sites that a peer takes part in, to have a long frame decoded */
  readonly turnsOf: (peer: string) => Limiter
  /** called for every frame, in and out */
  readonly countFrame: () => void
}

interface SessionEvents {
  /** The peer has said Hello, and may have to wait for its turn. */
  readonly onHello: (session: ControlSession) => void
  /** Both have said Hello. Returns false when this stream is not taken, as where another to the peer is kept. */
  readonly onUp: (session: ControlSession) => boolean
  /** The next frame is read once this resolves. */
  readonly onFrame: (frame: ReceivedFrame) => Promise<void>
}

/** One control stream to one peer, from Hello to its end. */
export class ControlSession {
  readonly peer: string
  readonly connection: Connection
  /** when the last frame of the peer came, milliseconds since the epoch */
  heardAt: number
  /** set when the two nodes have no use for each other: the stream is not opened again */
  useless = false
  readonly #stream: Stream
  readonly #context: SessionContext
  readonly #reader: StreamReader
  readonly #stop = new AbortController()
  readonly #outbox: Outbox
  /** of what strangers at the peer's address may send */
  readonly #asStranger: Share
  #hello: Hello | undefined
  #closedAt: number | undefined

  /** Begins to buffer what the peer sends; call `run` next. */
  constructor(stream: Stream, connection: Connection, context: SessionContext) {
    this.peer = connection.remotePeer.toString()
    this.connection = connection
    this.#stream = stream
    this.#context = context
    this.heardAt = context.clock.now()
    this.#reader = new StreamReader(stream, READ_AHEAD_BYTES)
    const noteClose = (): void => void (this.#closedAt = context.clock.now())
    if (stream.status === 'open') stream.addEventListener('close', noteClose, { once: true })
    else noteClose()
    this.#asStranger = context.ratesOf(this.peer).shareAt(connection.remoteAddr)
    const isStranger = context.strangeness(this.peer) > 0
    this.#outbox = new Outbox({
      stream,
      onMemory: isStranger ? bytes => context.backlogs.set(this, bytes) : () => undefined,
      countFrame: context.countFrame,
      signal: this.#stop.signal,
      onError: error => this.end(error)
    })
  }

  /** The peer's Hello; known once the session is up. */
  get hello(): Hello {
    if (this.#hello === undefined) throw new Error('no Hello was received yet')
    return this.#hello
  }

  /** False before the peer's Hello. */
  get isOfOtherRole(): boolean {
    return this.#hello !== undefined && this.#hello.role !== this.#context.hello().role
  }

  /**
   * Queues a message; false when the queue is full or the stream has ended. Throws NS_E_PROTOCOL or NS_E_TOO_LARGE when
   * the peer would reject it.
   */
  send(message: Message): boolean {
    return this.#outbox.push(encodeMessage(message))
  }

  /** The same, once the message holds no others up. */
  async sendBehind(message: Message, signal: AbortSignal): Promise<boolean> {
    return await this.#outbox.pushBehind(encodeMessage(message), signal)
  }

  /** Makes `run` end, with this as the reason. */
  end(why: Error): void {
    this.#stop.abort(why)
    this.#context.backlogs.set(this, 0)
  }

  /** Serves the stream until it ends. Returns why it ended: a PeerFault when the peer is to blame. Never rejects. */
  async run(events: SessionEvents): Promise<Error> {
    try {
      await this.#converse(events)
      return new Error('the peer closed its control stream')
    } catch (error) {
      return this.#stop.signal.aborted ? toError(this.#stop.signal.reason) : toError(error)
    } finally {
      const why = new Error('the control stream ended')
      this.end(why)
      this.#stream.abort(why)
      this.#asStranger.end()
    }
  }

  async #converse(events: SessionEvents): Promise<void> {
    const { signal } = this.#stop
    if (!isPeerId(this.peer))
      throw new PeerFault(
        'IDENTITY_UNSUPPORTED',
        'the peer has no Ed25519 identity, which every node of this software has'
      )
    const first = await this.#exchangeHellos()
    if (first === undefined) return
    events.onHello(this)
    const throttle = this.#throttle()
    const closed = AbortSignal.any([untilClosed(this.#stream, 'the peer closed its control stream'), signal])
    // before all else: a peer could open one stream after the other, and be greeted on each
    await throttle.after(weightOf(first.messages) + FRAME_WEIGHT, closed)
    if (!events.onUp(this)) return
    if (first.messages.length > 1) await this.#handOn(first, events)
    for (;;) {
      signal.throwIfAborted()
      const weight = await this.#nextFrame(events, closed)
      if (weight === undefined) return
      await throttle.after(weight, closed)
    }
  }

  /**
   * Hands the next frame on, and returns its weight; undefined at the end of the stream. This is no part of the loop: a
   * function that waits keeps all its variables, and so the last frame for as long as the peer is silent.
   */
  async #nextFrame(events: SessionEvents, closed: AbortSignal): Promise<number | undefined> {
    const length = await this.#reader.nextLength(LIMITS.frameBytes, this.#stop.signal)
    if (length === undefined) return undefined
    this.heardAt = this.#context.clock.now()
    const endTurn = await this.#turnFor(length, closed)
    if (endTurn === undefined) return undefined
    try {
      const frame = this.#open(await this.#reader.readExactly(length))
      this.#context.countFrame()
      if (frame.messages.some(message => message.hello !== undefined))
        throw new PeerFault('HELLO_REPEATED', 'the peer sent a second Hello')
      await this.#handOn(Object.assign(frame, { bytes: length }), events)
      return weightOf(frame.messages) + FRAME_WEIGHT + length / BYTES_PER_MESSAGE
    } finally {
      endTurn()
    }
  }

  /**
   * A decoded frame can take twelve times its size. So of the strangers of a site one long frame at a time waits for a
   * busy node; the others stay unread, where their memory is counted.
   * @returns what ends the turn; undefined when the peer has left
   */
  async #turnFor(length: number, closed: AbortSignal): Promise<(() => void) | undefined> {
    const { strangeness, turnsOf } = this.#context
    if (length <= SHORT_FRAME_BYTES || strangeness(this.peer) === 0) return () => undefined
    const patience = closed.aborted ? deadline(LAST_WORDS_MS, this.#stop.signal) : closed
    return await turnsOf(this.peer).acquire({ scope: siteAt(this.connection), signal: patience })
  }

  /**
   * A stranger's frame goes in parts, and a busy node has it wait after each. With a whole one from each connection a
   * few hosts would have a hundred thousand messages in front of all others, for longer than bids and leases last.
   */
  async #handOn({ peer, messages, bytes = 0 }: ReceivedFrame, { onFrame }: SessionEvents): Promise<void> {
    if (this.#context.strangeness(peer) === 0) return await onFrame({ peer, messages })
    for (let at = 0; at < messages.length;) {
      // one that has left takes no place, so a host could have any number of them wait here, each with its frames
      if (this.#closedAt !== undefined && this.#context.clock.now() - this.#closedAt > LAST_WORDS_MS)
        this.end(new Error('the peer closed its control stream'))
      // the rest must not pass for messages of the peer's next stream
      if (this.#stop.signal.aborted) return
      // it adds the parts of those who wait for its turn too: else a few long frames would hold them up for a minute
      const behind = bytes > SHORT_FRAME_BYTES ? this.#context.turnsOf(peer).waiting(siteAt(this.connection)) : 0
      const part = messages.slice(at, at + MESSAGES_AT_ONCE * (1 + behind))
      at += part.length
      await onFrame({ peer, messages: part, bytes: at < messages.length ? 0 : bytes })
    }
  }

  /** A frame can repeat a field a hundred thousand times, and only the time that it takes shows that. */
  #open(bytes: Uint8Array): ReceivedFrame {
    const start = performance.now()
    let weight = 0
    try {
      const frame = openFrame(bytes, this.peer)
      weight = weightOf(frame.messages)
      return frame
    } finally {
      // also for one that is refused: its sender comes back with another key
      const now = performance.now()
      const took = Math.min((now - start) * MESSAGES_PER_MS, bytes.length / LEAST_BYTES_PER_MESSAGE)
      const excess = took - LEEWAY * (weight + FRAME_WEIGHT)
      if (excess > 0 && this.#context.strangeness(this.peer) > 0) this.#asStranger.take(excess, now)
    }
  }

  #throttle(): Throttle {
    const rate = new TokenBucket(RATE.perSecond, RATE.atOnce, performance.now())
    return new Throttle((weight, now) => {
      const strangeness = this.#context.strangeness(this.peer)
      // what strangers of the same host owe is no concern of a machine that its owner named
      const waitMs = strangeness === 0 ? 0 : this.#asStranger.take(weight * strangeness, now)
      return Math.max(rate.take(weight, now), waitMs)
    })
  }

  /** Returns the peer's first frame. A dialler gets to speak first, to be answered in a form it understands. */
  async #exchangeHellos(): Promise<ReceivedFrame | undefined> {
    const own = this.#context.hello()
    let hasGreeted = false
    const greet = (): void => {
      if (hasGreeted) return
      hasGreeted = true
      this.send({ hello: this.#context.hello() })
      // the peer's Hello may end the stream in this turn, and the peer must learn why from ours
      this.#outbox.flushNow()
    }
    if (this.connection.direction === 'outbound') greet()
    const timer = setTimeout(greet, DIALLER_FIRST_MS)
    const bytes = await this.#firstFrame().finally(() => clearTimeout(timer))
    if (bytes === undefined) return undefined
    if (isFirstReleaseHello(bytes)) {
      if (!hasGreeted) this.#stream.send(framed(firstReleaseRefusal(this.peer, this.#context)))
      await this.#closeAfterReading()
      throw firstReleaseMismatch()
    }
    greet()
    const first = openFrame(bytes, this.peer)
    this.#hello = helloOf(first)
    if (own.version === this.#hello.version) return first
    await this.#closeAfterReading()
    throw versionMismatch(own.version, this.#hello.version)
  }

  /** Ends the stream in a way that lets the peer read our Hello, from which it sees the disagreement too. */
  async #closeAfterReading(): Promise<void> {
    const signal = deadline(PART_DEADLINE_MS, this.#stop.signal)
    try {
      await this.#stream.close({ signal })
      while ((await this.#reader.readSome(READ_AHEAD_BYTES, signal)) !== undefined) signal.throwIfAborted()
    } catch {
      // the peer has read it, or had the time to
    }
  }

  async #firstFrame(): Promise<Uint8Array | undefined> {
    const late = new Watchdog(
      HELLO_DEADLINE_MS,
      () => new PeerFault('DEADLINE_PASSED', `the peer sent no Hello within ${HELLO_DEADLINE_MS / 1000} s`),
      this.#stop.signal
    )
    try {
      return await this.#reader.readMessage(HELLO_BYTES, late.signal)
    } finally {
      late.close()
    }
  }
}

function helloOf({ messages }: ReceivedFrame): Hello {
  const theirs = messages[0]?.hello
  if (theirs === undefined) throw new PeerFault('HELLO_MISSING', 'the peer did not begin with a Hello')
  if (messages.some((message, index) => index > 0 && message.hello !== undefined))
    throw new PeerFault('HELLO_REPEATED', 'the peer sent a second Hello')
  return theirs
}

/** The memory of unsent messages to all strangers together: each may read just enough not to count as stalled. */
export class Backlogs {
  readonly #memory = new Limiter<ControlSession>()

  /** Notes what waits for a peer. When all together is too much, the sessions end that are behind longest. */
  set(session: ControlSession, bytes: number): void {
    this.#memory.hold(session, undefined, bytes)
    for (const slowest of this.#memory.evict(LIMITS.unsentBytes, 'oldest'))
      slowest.end(new PeerFault('DEADLINE_PASSED', 'the peer reads too slowly, and others need the memory'))
  }
}

/** Messages per second; a frame counts as twenty, and its bytes count too. */
const RATE = { perSecond: 100_000, atOnce: 200_000 } as const
/** Those of all strangers of one host. Each may take tens of microseconds. */
export const STRANGERS_RATE = LIMITS.untrustedMessageRate
const FRAME_WEIGHT = 20
const BYTES_PER_MESSAGE = 700
/** The time to decode a frame counts as messages too, but no more than its size explains: the machine may be busy. */
const MESSAGES_PER_MS = 100
const LEAST_BYTES_PER_MESSAGE = 8
/** A frame may take so many times what its messages count, as honest ones do on a slow machine. */
const LEEWAY = 4
