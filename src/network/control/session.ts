import type { Connection, Stream } from '@libp2p/interface'
import { Limiter } from '../../util/limits/limiter.ts'
import { TokenBucket } from '../../util/limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Clock } from '../../model/services.ts'
import { versionMismatch } from '../../model/versions.ts'
import type { Hello, Message } from '../../protocol/control.ts'
import { isPeerId } from '../../protocol/signing.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { deadline, Watchdog } from '../../util/deadline.ts'
import { encodeMessage, decodeControlFrame, weightOf } from './frames.ts'
import { Outbox } from './outbox.ts'
import { connectionSubnet } from '../limits/connection-slots.ts'
import { type HostRates, type Share, Throttle } from '../limits/host-rates.ts'
import { PeerFault } from '../peer-faults.ts'
import { StreamReader, toError, untilClosed } from '../stream-io.ts'

const HELLO_TIMEOUT_MS = 10_000
const CLOSE_TIMEOUT_MS = 2_000
const READ_AHEAD_BYTES = 512 * 1024
/** Size limit of the Hello frame, which is decoded before the peer can be throttled. */
const HELLO_BYTES = 2 * 1024
/** Batch size for untrusted peers; see `#deliver`. */
const DELIVERY_BATCH_SIZE = 32
/** Larger frames from untrusted peers need a permit; see `#acquireDecodePermit`. */
const SHORT_FRAME_BYTES = 16 * 1024
/** How long an untrusted peer's messages are still delivered after its stream closes. */
const CLOSE_GRACE_MS = 2_000

export interface SessionContext {
  readonly self: string
  readonly hello: () => Hello
  readonly clock: Clock
  /** the fraction of a peer's traffic charged to its host's untrusted rate limit, which all its keys share */
  readonly untrustedWeight: (peer: string) => number
  /** the per-host rate limits that apply to a peer; see `UNTRUSTED_MESSAGE_RATE` */
  readonly ratesOf: (peer: string) => HostRates
  /** send queue memory of all untrusted peers */
  readonly backlogs: Backlogs
  /** the per-subnet permits for decoding a peer's large frames */
  readonly decodePermitsOf: (peer: string) => Limiter
  /** called for every frame, in and out */
  readonly countFrame: () => void
}

interface SessionEvents {
  /** The peer's Hello has arrived; it may still be refused or throttled. */
  readonly onHello: (session: ControlSession) => void
  /** Hellos are exchanged. Return false to reject the stream, for example as a duplicate. */
  readonly onUp: (session: ControlSession) => Promise<boolean>
  /** The next frame is read once this resolves. */
  readonly onFrame: (frame: ReceivedFrame) => Promise<void>
}

/** One control stream to one peer, from Hello to its end. */
export class ControlSession {
  readonly peer: string
  readonly connection: Connection
  /** when the last frame arrived, in epoch milliseconds */
  lastFrameAt: number
  /** the nodes do not need each other, so the stream is not reopened */
  useless = false
  readonly #stream: Stream
  readonly #context: SessionContext
  readonly #reader: StreamReader
  readonly #stop = new AbortController()
  readonly #outbox: Outbox
  /** this session's share of its host's untrusted rate limit */
  readonly #untrustedShare: Share
  #hello: Hello | undefined
  #closedAt: number | undefined

  /** Starts buffering input; call `run` next. */
  constructor(stream: Stream, connection: Connection, context: SessionContext) {
    this.peer = connection.remotePeer.toString()
    this.connection = connection
    this.#stream = stream
    this.#context = context
    this.lastFrameAt = context.clock.now()
    this.#reader = new StreamReader(stream, READ_AHEAD_BYTES)
    const noteClose = (): void => void (this.#closedAt = context.clock.now())
    if (stream.status === 'open') stream.addEventListener('close', noteClose, { once: true })
    else noteClose()
    this.#untrustedShare = context.ratesOf(this.peer).shareAt(connection.remoteAddr)
    const isUntrusted = context.untrustedWeight(this.peer) > 0
    this.#outbox = new Outbox({
      stream,
      onMemory: isUntrusted ? bytes => context.backlogs.set(this, bytes) : () => undefined,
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

  /** Low-priority `send`: waits until the message would not delay others. */
  async sendBehind(message: Message, signal: AbortSignal): Promise<boolean> {
    return await this.#outbox.pushLowPriority(encodeMessage(message), signal)
  }

  /** Stops `run` with the given reason. */
  end(why: Error): void {
    this.#stop.abort(why)
    this.#context.backlogs.set(this, 0)
  }

  /** Serves the stream and returns why it closed: a PeerFault if the peer is at fault. Never rejects. */
  async run(events: SessionEvents): Promise<Error> {
    try {
      await this.#readLoop(events)
      return new Error('the peer closed its control stream')
    } catch (error) {
      return this.#stop.signal.aborted ? toError(this.#stop.signal.reason) : toError(error)
    } finally {
      const why = new Error('the control stream ended')
      this.end(why)
      this.#stream.abort(why)
      this.#untrustedShare.end()
    }
  }

  async #readLoop(events: SessionEvents): Promise<void> {
    const { signal } = this.#stop
    if (!isPeerId(this.peer))
      throw new PeerFault(
        'IDENTITY_UNSUPPORTED',
        'the peer has no Ed25519 identity, which every node of this software has'
      )
    const first = await this.#exchangeHellos()
    if (first === undefined) return
    events.onHello(this)
    await this.#requireSameVersion()
    const throttle = this.#throttle()
    const closed = AbortSignal.any([untilClosed(this.#stream, 'the peer closed its control stream'), signal])
    // Throttle first, or a peer could trigger unlimited session setups by reopening the stream.
    await throttle.after(weightOf(first.messages) + FRAME_WEIGHT, closed)
    if (!(await events.onUp(this))) return
    if (first.messages.length > 1) await this.#deliver(first, events)
    for (;;) {
      signal.throwIfAborted()
      const weight = await this.#nextFrame(events, closed)
      if (weight === undefined) return
      await throttle.after(weight, closed)
    }
  }

  /**
   * Delivers the next frame and returns its weight, or undefined at end of stream. Not inlined in the loop, where the
   * suspended function would retain the last frame while the peer is idle.
   */
  async #nextFrame(events: SessionEvents, closed: AbortSignal): Promise<number | undefined> {
    const length = await this.#reader.nextLength(LIMITS.frameBytes, this.#stop.signal)
    if (length === undefined) return undefined
    this.lastFrameAt = this.#context.clock.now()
    const releasePermit = await this.#acquireDecodePermit(length, closed)
    if (releasePermit === undefined) return undefined
    try {
      const frame = this.#decode(await this.#reader.readExactly(length))
      this.#context.countFrame()
      if (frame.messages.some(message => message.hello !== undefined))
        throw new PeerFault('HELLO_REPEATED', 'the peer sent a second Hello')
      await this.#deliver(Object.assign(frame, { bytes: length }), events)
      return weightOf(frame.messages) + FRAME_WEIGHT + length / BYTES_PER_MESSAGE
    } finally {
      releasePermit()
    }
  }

  /**
   * Allows one large decoded frame at a time per untrusted subnet, since decoding can expand it twelvefold. Others
   * stay in read buffers, where memory is accounted for.
   * @returns the release function, or undefined if the peer has disconnected
   */
  async #acquireDecodePermit(length: number, closed: AbortSignal): Promise<(() => void) | undefined> {
    const { untrustedWeight, decodePermitsOf } = this.#context
    if (length <= SHORT_FRAME_BYTES || untrustedWeight(this.peer) === 0) return () => undefined
    const waitSignal = closed.aborted ? deadline(CLOSE_GRACE_MS, this.#stop.signal) : closed
    return await decodePermitsOf(this.peer).acquire({ scope: connectionSubnet(this.connection), signal: waitSignal })
  }

  /**
   * Delivers an untrusted peer's frame in batches, with backpressure after each. With whole frames, a few hosts could
   * queue 100,000 messages and delay others until bids and leases expire.
   */
  async #deliver({ peer, messages, bytes = 0 }: ReceivedFrame, { onFrame }: SessionEvents): Promise<void> {
    if (this.#context.untrustedWeight(peer) === 0) return await onFrame({ peer, messages })
    for (let at = 0; at < messages.length;) {
      // A closed session holds no connection slot, so a host could pile up any number of them with their frames.
      if (this.#closedAt !== undefined && this.#context.clock.now() - this.#closedAt > CLOSE_GRACE_MS)
        this.end(new Error('the peer closed its control stream'))
      // The remainder must not be attributed to the peer's next stream.
      if (this.#stop.signal.aborted) return
      // Scale the batch by the sessions waiting for the permit, or a few large frames would delay them for a minute.
      const waiters =
        bytes > SHORT_FRAME_BYTES ? this.#context.decodePermitsOf(peer).waiting(connectionSubnet(this.connection)) : 0
      const part = messages.slice(at, at + DELIVERY_BATCH_SIZE * (1 + waiters))
      at += part.length
      await onFrame({ peer, messages: part, bytes: at < messages.length ? 0 : bytes })
    }
  }

  /** Decodes a frame and charges for excess CPU time, the only sign of a field repeated 100,000 times. */
  #decode(bytes: Uint8Array): ReceivedFrame {
    const start = performance.now()
    let weight = 0
    try {
      const frame = decodeControlFrame(bytes, this.peer)
      weight = weightOf(frame.messages)
      return frame
    } finally {
      // Charge rejected frames too: the sender can return with another key.
      const now = performance.now()
      const took = Math.min((now - start) * MESSAGES_PER_MS, bytes.length / MIN_BYTES_PER_MESSAGE)
      const excess = took - DECODE_TIME_TOLERANCE * (weight + FRAME_WEIGHT)
      if (excess > 0 && this.#context.untrustedWeight(this.peer) > 0) this.#untrustedShare.take(excess, now)
    }
  }

  #throttle(): Throttle {
    const rate = new TokenBucket(RATE.perSecond, RATE.burst, performance.now())
    return new Throttle((weight, now) => {
      const untrustedWeight = this.#context.untrustedWeight(this.peer)
      // Allowlisted peers do not wait for the debt of untrusted peers on the same host.
      const waitMs = untrustedWeight === 0 ? 0 : this.#untrustedShare.take(weight * untrustedWeight, now)
      return Math.max(rate.take(weight, now), waitMs)
    })
  }

  /** Returns the peer's first frame. */
  async #exchangeHellos(): Promise<ReceivedFrame | undefined> {
    this.send({ hello: this.#context.hello() })
    // The peer's Hello may close the stream in this turn, and it needs ours to see why.
    this.#outbox.flushNow()
    const bytes = await this.#firstFrame()
    if (bytes === undefined) return undefined
    const first = decodeControlFrame(bytes, this.peer)
    this.#hello = helloOf(first)
    return first
  }

  async #requireSameVersion(): Promise<void> {
    const { version } = this.#context.hello()
    if (this.hello.version === version) return
    await this.#closeAfterReading()
    throw new PeerFault('VERSION_MISMATCH', versionMismatch('the peer', this.hello.version, version))
  }

  /** Closes gracefully, so that the peer can read our Hello and detect the version mismatch too. */
  async #closeAfterReading(): Promise<void> {
    const signal = deadline(CLOSE_TIMEOUT_MS, this.#stop.signal)
    try {
      await this.#stream.close({ signal })
      while ((await this.#reader.readSome(READ_AHEAD_BYTES, signal)) !== undefined) signal.throwIfAborted()
    } catch {
      // The peer has had time to read it.
    }
  }

  async #firstFrame(): Promise<Uint8Array | undefined> {
    const timeout = new Watchdog(
      HELLO_TIMEOUT_MS,
      () => new PeerFault('DEADLINE_PASSED', `the peer sent no Hello within ${HELLO_TIMEOUT_MS / 1000} s`),
      this.#stop.signal
    )
    return await this.#reader.readMessage(HELLO_BYTES, timeout.signal).finally(timeout.close)
  }
}

function helloOf({ messages }: ReceivedFrame): Hello {
  const theirs = messages[0]?.hello
  if (theirs === undefined) throw new PeerFault('HELLO_MISSING', 'the peer did not begin with a Hello')
  if (messages.some((message, index) => index > 0 && message.hello !== undefined))
    throw new PeerFault('HELLO_REPEATED', 'the peer sent a second Hello')
  return theirs
}

/** Bounds the total send queue memory of untrusted peers, who may read just fast enough to avoid the stall timeout. */
export class Backlogs {
  readonly #memory = new Limiter<ControlSession>()

  /** Records a session's queue size. Over the total limit, closes the sessions backlogged longest. */
  set(session: ControlSession, bytes: number): void {
    this.#memory.hold(session, undefined, bytes)
    for (const slowest of this.#memory.evict(LIMITS.unsentBytes, 'oldest'))
      slowest.end(new PeerFault('DEADLINE_PASSED', 'the peer reads too slowly, and others need the memory'))
  }
}

/** Messages per session. A frame adds 20, plus a charge for its size. */
const RATE = { perSecond: 100_000, burst: 200_000 } as const
/** Messages from all untrusted peers of one host. Each can cost tens of microseconds. */
export const UNTRUSTED_MESSAGE_RATE = LIMITS.untrustedMessageRate
const FRAME_WEIGHT = 20
const BYTES_PER_MESSAGE = 700
/** Converts decode time to message weight, capped by frame size because this machine may simply be busy. */
const MESSAGES_PER_MS = 100
const MIN_BYTES_PER_MESSAGE = 8
/** Decoding may take this multiple of a frame's weight for free, as honest frames do on a slow machine. */
const DECODE_TIME_TOLERANCE = 4
