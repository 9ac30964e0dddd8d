import { yamux, type YamuxMuxerInit } from '@chainsafe/libp2p-yamux'
import { RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection, MessageStream, Stream } from '@libp2p/interface'
import type { SendResult } from '@libp2p/utils'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { Uint8ArrayList } from 'uint8arraylist'
import { Buffer } from '#buffer'
import { unref } from '#timers'
import { HostRates, type Share } from '../limits/host-rates.ts'
import { coalesceSmallBuffers } from './decoder-limits.ts'
import { checkMessages, securedPeer } from './negotiation-limits.ts'
import { PeerFault } from '../peer-faults.ts'
import { applyFlowControl, toError } from '../stream-io.ts'

/** Maximum stream window, and therefore frame size. */
export const WINDOW_BYTES = 4 * 1024 * 1024
const HEADER_BYTES = 12
const DATA_FRAME = 0
const GO_AWAY_FRAME = 3
/**
 * Write buffer limit for a peer that does not read. Streams stop earlier on backpressure, but connection-level
 * responses such as pongs do not.
 */
const MAX_WRITE_BUFFER_BYTES = 1024 * 1024
/** Larger frames are not copied, since the packet they pin is barely larger. */
const COPIED_BYTES = 56 * 1024

/** Set in a frame that opens a stream, and in a ping. */
const SYN = 1
/** CPU budget per host in microseconds: a quarter of a core, sustained. */
const CPU_BUDGET = { perSecond: 250_000, burst: 500_000 } as const
/**
 * Approximate CPU microseconds per encrypted packet, frame, inbound stream, abnormal window update, and byte that
 * libp2p parses itself. Every 1000 bytes refund one, so that bulk transfers are not throttled.
 */
const COST = { packet: 20, frame: 5, stream: 2000, oddGrant: 2000, readByte: 1 / 2, byte: -1 / 1000 } as const
/** A smaller packet fragment costs two frames, since a peer can send one byte at a time. */
const SHORT_PIECE_BYTES = 1024
/** CPU microseconds a paused peer may still cost, for data that was already read. */
const MAX_OVERRUN = 100_000
/** The same for a connection paused from the start, as a host can open ten per second. Honest nodes need less. */
const MAX_INITIAL_OVERRUN = 20_000
/** The same for one of our relays, which untrusted peers can make open 256 streams at once. */
const MAX_RELAY_OVERRUN = 600_000

/** Buffers a partial packet or frame. */
interface WithDecoder {
  readonly decoder: { readonly buffer: Uint8ArrayList; decode: (data: { readonly byteLength: number }) => unknown }
}

/** Internals of the encrypted connection below a muxer. */
interface Encrypted extends WithDecoder {
  readonly stream: MessageStream & Pick<Stream, 'readStatus'> & { readonly remoteAddr?: Multiaddr }
  onData: (data: { readonly byteLength: number }) => void
}

/**
 * Yamux hardened for untrusted peers. Unpatched, it buffers a frame of any declared length, and one unread byte pins
 * its whole packet.
 * @param options.local see `HostRates`
 * @param options.isAllowlisted whether a peer is allowlisted; default none
 */
export function boundedMuxer(
  init: Omit<YamuxMuxerInit, 'streamOptions'> = {},
  options: { readonly local?: boolean; readonly isAllowlisted?: (peer: string) => boolean } = {}
): ReturnType<typeof yamux> {
  // Separate budgets: behind a shared relay or proxy, untrusted peers' debt could exceed the Hello timeout.
  const [allowlistedRates, untrustedRates] = [new HostRates(CPU_BUDGET, options), new HostRates(CPU_BUDGET, options)]
  // Do not change initialStreamWindowSize: it is not negotiated.
  const streamOptions = { maxStreamWindowSize: WINDOW_BYTES, maxReadBufferLength: 2 * WINDOW_BYTES }
  const make = yamux({ ...init, streamOptions })
  return () => {
    const factory = make()
    const create = factory.createStreamMuxer.bind(factory)
    factory.createStreamMuxer = connection => {
      connection.maxWriteBufferLength = MAX_WRITE_BUFFER_BYTES
      const muxer = create(connection)
      const send = muxer.send.bind(muxer)
      muxer.send = data => {
        try {
          return send(data)
        } catch (error) {
          // The connection is closing, and the muxer sends GoAway from a place where nothing catches errors.
          connection.abort(toError(error))
          return false
        }
      }
      const encrypted = connection as unknown as Encrypted
      const work =
        options.isAllowlisted?.(securedPeer(encrypted.stream) ?? '') === true ? allowlistedRates : untrustedRates
      const spend = cpuMeter(encrypted, work.shareAt(encrypted.stream.remoteAddr), () =>
        muxer.streams.some(isRelayStream)
      )
      const onBytes = (count: number): void => spend(COST.readByte * count)
      const accept = muxer.onRemoteStream.bind(muxer)
      muxer.onRemoteStream = stream => {
        checkMessages(stream, onBytes)
        accept(stream)
      }
      const open = muxer.createStream.bind(muxer)
      muxer.createStream = async options => {
        const stream = await open(options)
        // A relay opens this stream on behalf of an untrusted peer.
        if (options?.protocol === RELAY_V2_STOP_CODEC) freezeWindow(stream as unknown as MuxedStream)
        checkMessages(stream, onBytes, options?.protocol)
        return stream
      }
      const internals = muxer as unknown as Internals
      for (const { decoder } of [encrypted, internals]) coalesceSmallBuffers(decoder.buffer)
      // Free the buffer on close: timers can retain a connection long after it stops being accounted for.
      let hasEnded = false
      connection.addEventListener('close', () => {
        hasEnded = true
        internals.decoder.buffer.consume(internals.decoder.buffer.length)
      })
      const make = internals._newStream.bind(muxer)
      internals._newStream = (...args) =>
        batchWindowUpdates(chargeAbnormalUpdates(applyBackpressure(make(...args), connection), spend))
      // Round robin: streams resume in this order, and the first could starve the rest.
      connection.addEventListener('drain', () => muxer.streams.push(...muxer.streams.splice(0, 1)))
      const decode = encrypted.decoder.decode.bind(encrypted.decoder)
      encrypted.decoder.decode = data => {
        if (data.byteLength < SHORT_PIECE_BYTES && encrypted.decoder.buffer.length > 0) spend(2 * COST.frame)
        return decode(data)
      }
      const decrypted = encrypted.onData.bind(encrypted)
      encrypted.onData = data => {
        spend(COST.packet + COST.byte * data.byteLength)
        decrypted(data)
      }
      const frames = new FrameSplitter(spend)
      const tinyFrames = new TinyFrameCounter()
      const take = muxer.onData.bind(muxer)
      muxer.onData = data => {
        for (const packet of data instanceof Uint8Array ? [data] : data)
          for (const part of frames.cut(packet)) {
            if (hasEnded) return
            take(part)
            if (part.length < TINY_FRAME_BYTES)
              tinyFrames.count(muxer.streams.find(({ streamId }) => streamId === frames.stream))
          }
      }
      return muxer
    }
    return factory
  }
}

export function partialFrameBytes(connection: Connection): number {
  // A libp2p internal missing from its public types.
  return (connection as Connection & { readonly muxer: WithDecoder }).muxer.decoder.buffer.length
}

/** Only relays that this node chose can keep such a stream open. */
function isRelayStream({ direction, protocol }: Stream): boolean {
  return direction === 'inbound' && protocol === RELAY_V2_STOP_CODEC
}

/**
 * Pauses a peer that exceeds its CPU share.
 * @returns a function that charges a cost, and throws PeerFault on too large an overrun
 */
function cpuMeter({ stream }: Encrypted, share: Share, isRelay: () => boolean): (cost: number) => void {
  let isPaused = false
  let overrun = 0
  let timer: NodeJS.Timeout | undefined
  let maxOverrun = share.take(0, performance.now()) > 0 ? MAX_INITIAL_OVERRUN : MAX_OVERRUN
  const wait = (ms: number): void => {
    overrun = 0
    isPaused = ms > 0 && stream.status === 'open'
    applyFlowControl(
      stream,
      () => isPaused,
      error => stream.abort(error)
    )
    if (isPaused) timer = unref(setTimeout(() => wait(share.take(0, performance.now())), ms))
    else maxOverrun = MAX_OVERRUN
  }
  const end = (): void => {
    // A host's debt can last minutes, and the timer would retain the connection that long.
    clearTimeout(timer)
    share.end()
  }
  if (stream.status === 'open') stream.addEventListener('close', end, { once: true })
  else end()
  return cost => {
    const ms = share.take(cost, performance.now())
    if (ms > 0 && !isPaused) wait(ms)
    else if (isPaused && (overrun += cost) > maxOverrun && (overrun > MAX_RELAY_OVERRUN || !isRelay()))
      throw new PeerFault('TOO_BUSY', 'the peer keeps this node too busy')
  }
}

/** libp2p internals missing from its public types. */
interface Internals extends WithDecoder {
  _newStream: (...args: unknown[]) => MuxedStream
}

interface MuxedStream {
  readonly direction: 'inbound' | 'outbound'
  readonly state: number
  /** the receive window's size, then its remaining capacity */
  recvWindow: number
  readonly recvWindowCapacity: number
  /** bytes that this node may still send */
  readonly sendWindowCapacity: number
  maxStreamWindowSize: number
  maxMessageSize: number
  readonly writeBufferLength: number
  handleWindowUpdate: (frame: { readonly header: { readonly length: number } }) => void
  sendWindowUpdate: () => void
  sendData: (data: Uint8ArrayList) => SendResult
}

/** Small messages such as heartbeats bypass backpressure. One per stream totals half of `MAX_WRITE_BUFFER_BYTES`. */
const SHORT_BYTES = 2048

/**
 * Applies connection backpressure to a stream. Yamux honours only the stream window, so with a few relayed streams an
 * attacker could overflow `MAX_WRITE_BUFFER_BYTES` and kill the shared connection.
 */
function applyBackpressure(stream: MuxedStream, connection: MessageStream): MuxedStream {
  const send = stream.sendData.bind(stream)
  stream.sendData = data =>
    connection.writableNeedsDrain && data.length > SHORT_BYTES ? { sentBytes: 0, canSendMore: false } : send(data)
  return stream
}

/** Honest window updates are eight times larger; see `batchWindowUpdates`. */
const SMALL_GRANT_BYTES = 16 * 1024

/**
 * Charges for tiny window updates (silly window syndrome), whose sends cost far more than the frame, here and at
 * relays. Also for updates beyond the maximum window: each triggers a send attempt, and a peer can repeat them without
 * reading.
 */
function chargeAbnormalUpdates(stream: MuxedStream, spend: (cost: number) => void): MuxedStream {
  const take = stream.handleWindowUpdate.bind(stream)
  stream.handleWindowUpdate = frame => {
    const { length } = frame.header
    const isAbnormal = length < SMALL_GRANT_BYTES || stream.sendWindowCapacity + length > WINDOW_BYTES
    if (stream.writeBufferLength > 0 && isAbnormal) spend(COST.oddGrant)
    take(frame)
    // Yamux would split a 13-byte window into 13 packets. It respects the window regardless.
    stream.maxMessageSize = Math.max(stream.maxMessageSize, SMALL_GRANT_BYTES)
  }
  return stream
}

/** States in which we have sent SYN or ACK. A peer can send data without ever acknowledging. */
const [SYN_SENT, ESTABLISHED] = [1, 3]

/** Credit that is held back is missing from the data in flight. */
const MAX_UNGRANTED_BYTES = 500 * 1024

/**
 * Sends a window update only once half the window, or `MAX_UNGRANTED_BYTES`, is used. Yamux sends one per frame, which
 * costs a sixth of the CPU time with many small messages.
 */
function batchWindowUpdates(stream: MuxedStream): MuxedStream {
  // Untrusted peers send bulk data only on streams that we open, so inbound windows stay small to bound memory.
  if (stream.direction === 'inbound') freezeWindow(stream)
  const grant = stream.sendWindowUpdate.bind(stream)
  stream.sendWindowUpdate = () => {
    const isOpened = stream.state === SYN_SENT || stream.state === ESTABLISHED
    const used = stream.recvWindow - stream.recvWindowCapacity
    if (!isOpened || used > Math.min(stream.recvWindow / 2, MAX_UNGRANTED_BYTES)) grant()
  }
  return stream
}

function freezeWindow(stream: MuxedStream): void {
  stream.maxStreamWindowSize = stream.recvWindow
}

/** Gives a trusted peer the largest window with the next update. Yamux grows it only if its last ping was slow. */
export function openWindow(stream: Stream): void {
  const muxed = stream as unknown as MuxedStream
  muxed.maxStreamWindowSize = muxed.recvWindow = WINDOW_BYTES
}

/** Caps the receive window. Credit already granted remains valid. */
export function limitWindow(stream: Stream, bytes: number): void {
  const muxed = stream as unknown as MuxedStream
  muxed.maxStreamWindowSize = Math.min(bytes, WINDOW_BYTES)
  muxed.recvWindow = Math.min(bytes, muxed.recvWindow)
}

/** Bytes that the peer may send without another window update. */
export function grantedBytes(stream: Stream): number {
  return (stream as unknown as MuxedStream).recvWindowCapacity
}

/** Smaller frames take many times their size in memory while unread. */
const TINY_FRAME_BYTES = 32
const MAX_TINY_FRAMES = 16_384

/** Counts tiny frames that accumulate on an unread stream. */
class TinyFrameCounter {
  readonly #unread = new WeakMap<object, number>()

  /** Aborts a stream over the limit. The connection stays, since it may belong to an innocent relay. */
  count(stream: Stream | undefined): void {
    if (stream === undefined) return
    const unread = stream.readBufferLength === 0 ? 0 : (this.#unread.get(stream) ?? 0) + 1
    this.#unread.set(stream, unread)
    if (unread > MAX_TINY_FRAMES)
      stream.abort(new PeerFault('MISBEHAVED', 'the peer cuts a stream into too small frames'))
  }
}

/** Splits packets at frame boundaries. */
class FrameSplitter {
  readonly #spend: (cost: number) => void
  readonly #header = Buffer.alloc(HEADER_BYTES)
  #headerBytes = 0
  /** remaining payload bytes of the current frame */
  #left = 0

  constructor(spend: (cost: number) => void) {
    this.#spend = spend
  }

  /** the stream id of the last frame */
  get stream(): number {
    return this.#header.readUInt32BE(4)
  }

  #endOfFrame(packet: Uint8Array, start: number): number {
    let at = start
    if (this.#left === 0) {
      while (this.#headerBytes < HEADER_BYTES && at < packet.length)
        this.#header[this.#headerBytes++] = packet[at++] ?? 0
      if (this.#headerBytes < HEADER_BYTES) return at
      this.#headerBytes = 0
      // Honest nodes send GoAway once, and Yamux constructs an Error for each.
      const isCostly = (this.#header.readUInt16BE(2) & SYN) !== 0 || this.#header[1] === GO_AWAY_FRAME
      this.#spend(isCostly ? COST.stream : COST.frame)
      this.#left = this.#header[1] === DATA_FRAME ? this.#header.readUInt32BE(8) : 0
      if (this.#left > WINDOW_BYTES)
        throw new PeerFault('FRAME_TOO_LARGE', `a frame of ${this.#left} bytes is over the limit of ${WINDOW_BYTES}`)
    }
    const end = Math.min(packet.length, at + this.#left)
    this.#left -= end - at
    return end
  }

  /** @throws PeerFault for a frame that is too long, and as `spend` does */
  *cut(packet: Uint8Array): Generator<Uint8Array> {
    for (let start = 0; start < packet.length;) {
      const end = this.#endOfFrame(packet, start)
      const part = packet.subarray(start, end)
      yield part.length > COPIED_BYTES ? part : new Uint8Array(part)
      start = end
    }
  }
}
