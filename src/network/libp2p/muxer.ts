import { yamux, type YamuxMuxerInit } from '@chainsafe/libp2p-yamux'
import { RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection, MessageStream, Stream } from '@libp2p/interface'
import type { SendResult } from '@libp2p/utils'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { Uint8ArrayList } from 'uint8arraylist'
import { HostRates, type Share } from '../limits/host-rates.ts'
import { keepFewPieces } from './library-bounds.ts'
import { checkMessages, securedPeer } from './openings.ts'
import { PeerFault } from '../peer-faults.ts'
import { pace, toError } from '../stream-io.ts'

/** What may be on its way in one stream, and so in one frame. */
const WINDOW_BYTES = 4 * 1024 * 1024
const HEADER_BYTES = 12
const DATA_FRAME = 0
const FAREWELL_FRAME = 3
/**
 * What may wait for a peer that does not read. Streams stop before; answers of the connection itself, such as those to
 * its pings, do not.
 */
const UNREAD_BYTES = 1024 * 1024
/** Longer frames keep the packet that they came in: it is hardly larger. */
const COPIED_BYTES = 56 * 1024

/** Set in a frame that opens a stream, and in a ping. */
const SYN = 1
/** What one host may keep this node busy with, microseconds of a processor: a quarter of a core in the long run. */
const WORK = { perSecond: 250_000, atOnce: 500_000 } as const
/**
 * Roughly what these take: a packet that was encrypted by itself, each frame in it, a stream that the peer opens, what
 * is sent for a little room, and each byte that libp2p reads itself, as it looks at thousands of names and addresses
 * one by one. Every thousand bytes take one off, so that large content comes as fast as it can.
 */
const COST = { packet: 20, frame: 5, stream: 2000, oddGrant: 2000, readByte: 1 / 2, byte: -1 / 1000 } as const
/** A shorter piece of a packet counts as two frames: a peer can send each byte by itself. */
const SHORT_PIECE_BYTES = 1024
/** What may still come of a peer that was told to wait, microseconds as well: the rest of what was read at once. */
const MOST_LATE = 100_000
/** The same for a connection that has to wait from its start: a host can open ten a second. Nodes begin with less. */
const MOST_LATE_AT_START = 20_000
/** The same for a relay of this node: strangers say how many streams it opens at once, and it can have 256. */
const MOST_LATE_OF_RELAY = 600_000

/** Has what came of a packet or a frame, until that is whole. */
interface Gathering {
  readonly decoder: { readonly buffer: Uint8ArrayList; decode: (data: { readonly byteLength: number }) => unknown }
}

/** The connection below a muxer: the encrypted one, with what it runs on. libp2p's types do not have that. */
interface Encrypted extends Gathering {
  readonly stream: MessageStream & Pick<Stream, 'readStatus'> & { readonly remoteAddr?: Multiaddr }
  onData: (data: { readonly byteLength: number }) => void
}

/**
 * Puts many streams on one connection, also on those of strangers. The library alone would gather a frame for as long
 * as it says it is, and one unread byte of a stream would keep the whole packet that it came in.
 * @param options.local see `HostRates`
 * @param options.isNamed whether the owner named a peer; default: none
 */
export function boundedMuxer(
  init: Omit<YamuxMuxerInit, 'streamOptions'> = {},
  options: { readonly local?: boolean; readonly isNamed?: (peer: string) => boolean } = {}
): ReturnType<typeof yamux> {
  // behind a relay or a proxy all have one address, where strangers can owe more time than a Hello may take
  const [ofNamed, ofStrangers] = [new HostRates(WORK, options), new HostRates(WORK, options)]
  // initialStreamWindowSize must stay: it is not negotiated
  const streamOptions = { maxStreamWindowSize: WINDOW_BYTES, maxReadBufferLength: 2 * WINDOW_BYTES }
  const make = yamux({ ...init, streamOptions })
  return () => {
    const factory = make()
    const create = factory.createStreamMuxer.bind(factory)
    factory.createStreamMuxer = connection => {
      connection.maxWriteBufferLength = UNREAD_BYTES
      const muxer = create(connection)
      const send = muxer.send.bind(muxer)
      muxer.send = data => {
        try {
          return send(data)
        } catch (error) {
          // the connection is closing. The muxer says farewell on it where nothing catches what is thrown
          connection.abort(toError(error))
          return false
        }
      }
      const encrypted = connection as unknown as Encrypted
      const work = options.isNamed?.(securedPeer(encrypted.stream) ?? '') === true ? ofNamed : ofStrangers
      const spend = spender(encrypted, work.shareAt(encrypted.stream.remoteAddr), () => muxer.streams.some(isOfRelay))
      const onBytes = (count: number): void => spend(COST.readByte * count)
      const accept = muxer.onRemoteStream.bind(muxer)
      muxer.onRemoteStream = stream => {
        checkMessages(stream, onBytes)
        accept(stream)
      }
      const open = muxer.createStream.bind(muxer)
      muxer.createStream = async options => {
        const stream = await open(options)
        // a relay opens this one because a stranger asks for it
        if (options?.protocol === RELAY_V2_STOP_CODEC) keepSmall(stream as unknown as MuxedStream)
        checkMessages(stream, onBytes, options?.protocol)
        return stream
      }
      const internals = muxer as unknown as Internals
      for (const { decoder } of [encrypted, internals]) keepFewPieces(decoder.buffer)
      // timers and the like can keep a connection long after its end, where no limit counts it
      let hasEnded = false
      connection.addEventListener('close', () => {
        hasEnded = true
        internals.decoder.buffer.consume(internals.decoder.buffer.length)
      })
      const make = internals._newStream.bind(muxer)
      internals._newStream = (...about) => grantSeldom(countOddGrants(waitForRoom(make(...about), connection), spend))
      // streams go on in this order, and the first could take all the room each time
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
      const frames = new FrameCutter(spend)
      const crumbs = new Crumbs()
      const take = muxer.onData.bind(muxer)
      muxer.onData = data => {
        for (const packet of data instanceof Uint8Array ? [data] : data)
          for (const part of frames.cut(packet)) {
            if (hasEnded) return
            take(part)
            if (part.length < CRUMB_BYTES)
              crumbs.count(muxer.streams.find(({ streamId }) => streamId === frames.stream))
          }
      }
      return muxer
    }
    return factory
  }
}

/** What has come of a frame that is not whole yet. */
export function halfFrameBytes(connection: Connection): number {
  // libp2p's class has this property, its type does not
  return (connection as Connection & { readonly muxer: Gathering }).muxer.decoder.buffer.length
}

/** Only the relays that this node has chosen keep such a stream. */
function isOfRelay({ direction, protocol }: Stream): boolean {
  return direction === 'inbound' && protocol === RELAY_V2_STOP_CODEC
}

/**
 * Has a peer wait that keeps this node busier than its share allows.
 * @returns what counts the work for it, and throws a PeerFault when too much came at once
 */
function spender({ stream }: Encrypted, share: Share, isRelay: () => boolean): (cost: number) => void {
  let waits = false
  let late = 0
  let timer: NodeJS.Timeout | undefined
  let mostLate = share.take(0, performance.now()) > 0 ? MOST_LATE_AT_START : MOST_LATE
  const wait = (ms: number): void => {
    late = 0
    waits = ms > 0 && stream.status === 'open'
    pace(
      stream,
      () => waits,
      error => stream.abort(error)
    )
    if (waits) timer = setTimeout(() => wait(share.take(0, performance.now())), ms).unref()
    else mostLate = MOST_LATE
  }
  const end = (): void => {
    // a host can owe minutes, and the timer would keep each of its connections for so long
    clearTimeout(timer)
    share.end()
  }
  if (stream.status === 'open') stream.addEventListener('close', end, { once: true })
  else end()
  return cost => {
    const ms = share.take(cost, performance.now())
    if (ms > 0 && !waits) wait(ms)
    else if (waits && (late += cost) > mostLate && (late > MOST_LATE_OF_RELAY || !isRelay()))
      throw new PeerFault('TOO_BUSY', 'the peer keeps this node too busy')
  }
}

/** libp2p's classes have these properties, their types do not. */
interface Internals extends Gathering {
  _newStream: (...about: unknown[]) => MuxedStream
}

interface MuxedStream {
  readonly direction: 'inbound' | 'outbound'
  readonly state: number
  /** bytes that the peer may have on its way in all, and that it may still send */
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

/** Heartbeats and the like do not wait for large content. One of each stream is half of `UNREAD_BYTES`. */
const SHORT_BYTES = 2048

/**
 * Has a stream send little while its connection is full. The library lets it go on whenever the peer grants it room:
 * with a few streams of a relay, a stranger could fill `UNREAD_BYTES` and end the connection for all that it carries.
 */
function waitForRoom(stream: MuxedStream, connection: MessageStream): MuxedStream {
  const send = stream.sendData.bind(stream)
  stream.sendData = data =>
    connection.writableNeedsDrain && data.length > SHORT_BYTES ? { sentBytes: 0, canSendMore: false } : send(data)
  return stream
}

/** Nodes make room for eight times as much at a time, see `grantSeldom`. */
const SMALL_GRANT_BYTES = 16 * 1024

/**
 * What is sent for a few bytes of room takes many times what their frame counts, here and at a relay on the way. So
 * does each try to send for room beyond the largest window, which a peer that reads nothing can grant without end.
 */
function countOddGrants(stream: MuxedStream, spend: (cost: number) => void): MuxedStream {
  const take = stream.handleWindowUpdate.bind(stream)
  stream.handleWindowUpdate = frame => {
    const { length } = frame.header
    const isOdd = length < SMALL_GRANT_BYTES || stream.sendWindowCapacity + length > WINDOW_BYTES
    if (stream.writeBufferLength > 0 && isOdd) spend(COST.oddGrant)
    take(frame)
    // the library would cut thirteen bytes of room into as many packets; it keeps to the room in any case
    stream.maxMessageSize = Math.max(stream.maxMessageSize, SMALL_GRANT_BYTES)
  }
  return stream
}

/** States of a stream in which this node has said its part: a peer need never agree, and can send all the same. */
const [ASKED, ESTABLISHED] = [1, 3]

/**
 * Tells the peer that there is room again when half of it is used. The library alone answers every frame, which costs a
 * node with many short messages a sixth of its time.
 */
function grantSeldom(stream: MuxedStream): MuxedStream {
  // only what this node asks for is large: a peer that sends more than is read must not fill the memory
  if (stream.direction === 'inbound') keepSmall(stream)
  const grant = stream.sendWindowUpdate.bind(stream)
  stream.sendWindowUpdate = () => {
    const isOpened = stream.state === ASKED || stream.state === ESTABLISHED
    if (!isOpened || 2 * stream.recvWindowCapacity < stream.recvWindow) grant()
  }
  return stream
}

function keepSmall(stream: MuxedStream): void {
  stream.maxStreamWindowSize = stream.recvWindow
}

/** The peer gets room for no more than so many bytes on their way from now on. What it was granted stays. */
export function limitWindow(stream: Stream, bytes: number): void {
  const muxed = stream as unknown as MuxedStream
  muxed.maxStreamWindowSize = Math.min(bytes, WINDOW_BYTES)
  muxed.recvWindow = Math.min(bytes, muxed.recvWindow)
}

/** Bytes that the peer may still send without another grant. */
export function grantedBytes(stream: Stream): number {
  return (stream as unknown as MuxedStream).recvWindowCapacity
}

/** Shorter frames take many times their size while they are unread. */
const CRUMB_BYTES = 32
const MOST_CRUMBS = 16_384

/** Counts tiny frames that come while their stream is not read. */
class Crumbs {
  readonly #unread = new WeakMap<object, number>()

  /** Ends a stream with more than an honest peer sends. Its connection stays: a relay only passes them on. */
  count(stream: Stream | undefined): void {
    if (stream === undefined) return
    const unread = stream.readBufferLength === 0 ? 0 : (this.#unread.get(stream) ?? 0) + 1
    this.#unread.set(stream, unread)
    if (unread > MOST_CRUMBS) stream.abort(new PeerFault('MISBEHAVED', 'the peer cuts a stream into too small frames'))
  }
}

/** Cuts packets where frames end. */
class FrameCutter {
  readonly #spend: (cost: number) => void
  readonly #header = Buffer.alloc(HEADER_BYTES)
  #headerBytes = 0
  /** of the content of the frame */
  #left = 0

  constructor(spend: (cost: number) => void) {
    this.#spend = spend
  }

  /** number of the stream that the last frame belongs to */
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
      // nodes say farewell once, and the library makes an error for each time
      const isCostly = (this.#header.readUInt16BE(2) & SYN) !== 0 || this.#header[1] === FAREWELL_FRAME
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
