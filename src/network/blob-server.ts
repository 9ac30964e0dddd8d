import type { Connection, Stream } from '@libp2p/interface'
import { Buffer } from '#buffer'
import { readFileAt } from '#system'
import { Limiter, type ReleaseReservation } from '../util/limits/limiter.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { BlobStore } from '../model/services.ts'
import { BlobReply, BlobRequest, BlobStatus } from '../protocol/blob.ts'
import { TimeSlicer } from '../util/time-slicing.ts'
import { deadline, Watchdog } from '../util/deadline.ts'
import { HostRates, type Share, Throttle } from './limits/host-rates.ts'
import { PeerFault } from './peer-faults.ts'
import { finish, framed, StreamReader, toError, untilClosed, write } from './stream-io.ts'
import { UPLOAD_CAP } from '../util/limits/bandwidth.ts'
import type { NetworkContext } from './context.ts'

export const BLOB_PROTOCOL = '/nightshift/blob/1.0.0'
/** Maximum size of a request or reply header. */
export const BLOB_MESSAGE_BYTES = 256
export const BLOB_STREAMS_PER_PEER = 8
/** A transfer times out after this long without data. */
export const BLOB_STALL_TIMEOUT_MS = 30_000
/** A stream without requests is closed after this time. */
export const STREAM_IDLE_MS = 60_000

/** Requests per host. Each can cost 0.1 ms, even if denied. */
const RATE = LIMITS.blobRequestRate

export type Authorize = (peer: string, sha256: string) => boolean | Promise<boolean>

export interface BlobSource extends Pick<BlobStore, 'size'> {
  /** with `start` if the content is a range of the file */
  readonly content: (sha256: string) => Promise<Uint8Array | { readonly hostPath: string; readonly start?: number }>
}

/** Serves one range of a file. */
export function rangeSource(range: { hostPath: string; start: number; size: number }): BlobSource {
  return { size: () => Promise.resolve(range.size), content: () => Promise.resolve(range) }
}

/** Finds content that a peer may fetch apart from the store. */
export type FindGranted = (peer: string, sha256: string) => BlobSource | undefined

interface Piece {
  readonly sha256: string
  readonly offset: number
  readonly length: number
}

interface BlobServerInit extends NetworkContext<'node' | 'log' | 'local' | 'isAllowlisted'> {
  readonly blobs: BlobStore
  readonly authorize: Authorize
  readonly granted?: FindGranted | undefined
  readonly onFault: (peer: string, fault: PeerFault) => void
}

/** Serves blobs by hash, one piece per request. */
export class BlobServer {
  readonly #init: BlobServerInit
  readonly #stop = new AbortController()
  readonly #memory = new Limiter(READ_AHEAD_BYTES)
  /** Separate, because peers behind a relay or proxy share an address and new connections inherit its debt. */
  readonly #rates: { readonly ofAllowlisted: HostRates; readonly ofUntrusted: HostRates }
  /** Shared by all streams: with a time slice each, one host could block the event loop for almost a second. */
  readonly #timeSlicer = new TimeSlicer()
  readonly #shares = new WeakMap<Connection, Share>()

  constructor(init: BlobServerInit) {
    this.#init = init
    this.#rates = { ofAllowlisted: new HostRates(RATE, init), ofUntrusted: new HostRates(RATE, init) }
  }

  async start(): Promise<void> {
    await this.#init.node.handle(BLOB_PROTOCOL, async (stream, connection) => await this.#serve(stream, connection), {
      maxInboundStreams: BLOB_STREAMS_PER_PEER,
      maxOutboundStreams: BLOB_STREAMS_PER_PEER,
      runOnLimitedConnection: true
    })
  }

  async stop(): Promise<void> {
    this.#stop.abort(new Error('the node is closing'))
    await this.#init.node.unhandle(BLOB_PROTOCOL)
  }

  async #serve(stream: Stream, connection: Connection): Promise<void> {
    const reader = new StreamReader(stream, 64 * 1024)
    const peer = connection.remotePeer.toString()
    const cursor = new BlobCursor(this.#memory)
    const throttle = new Throttle(this.#shareOf(connection).take, this.#timeSlicer)
    const closed = untilClosed(stream, 'the peer closed the stream')
    try {
      for (;;) {
        const request = await this.#request(reader)
        if (request === undefined || !cursor.isSequential(request)) break
        await this.#respond(stream, peer, request, cursor)
        await throttle.after(1, closed)
      }
      await finish(stream, deadline(BLOB_STALL_TIMEOUT_MS))
    } catch (error) {
      const why = toError(error)
      stream.abort(why)
      if (why instanceof PeerFault && why.offence) this.#init.onFault(peer, why)
      else this.#init.log.debug({ peer, why: errorMessage(why) }, 'a blob stream ended')
    } finally {
      await cursor.close()
    }
  }

  /** One share per connection. A share per stream would give a host four times its rate. */
  #shareOf(connection: Connection): Share {
    const known = this.#shares.get(connection)
    if (known !== undefined) return known
    const isAllowlisted = this.#init.isAllowlisted(connection.remotePeer.toString())
    const share = this.#rates[isAllowlisted ? 'ofAllowlisted' : 'ofUntrusted'].shareAt(connection.remoteAddr)
    this.#shares.set(connection, share)
    if (connection.status === 'open') connection.addEventListener('close', share.end, { once: true })
    else share.end()
    return share
  }

  async #request(reader: StreamReader): Promise<Piece | undefined> {
    const idle = new Watchdog(
      STREAM_IDLE_MS,
      () => new PeerFault('DEADLINE_PASSED', 'timed out waiting for a request'),
      this.#stop.signal
    )
    const bytes = await reader.readMessage(BLOB_MESSAGE_BYTES, idle.signal).finally(idle.close)
    return bytes === undefined ? undefined : parseRequest(bytes)
  }

  async #respond(stream: Stream, peer: string, { sha256, offset, length }: Piece, cursor: BlobCursor): Promise<void> {
    const stalled = new Watchdog(
      BLOB_STALL_TIMEOUT_MS,
      () => new PeerFault('DEADLINE_PASSED', `the peer has read nothing for ${BLOB_STALL_TIMEOUT_MS / 1000} s`),
      this.#stop.signal
    )
    try {
      const granted = this.#init.granted?.(peer, sha256)
      const allowed = granted !== undefined || (await this.#init.authorize(peer, sha256))
      const size = allowed ? await cursor.seek(granted ?? this.#init.blobs, sha256, offset) : undefined
      if (size === undefined) {
        const status = allowed ? BlobStatus.MISSING : BlobStatus.DENIED
        return await write(stream, framed(BlobReply.encode({ status, size: 0, length: 0 })), stalled.signal)
      }
      let left = Math.max(0, Math.min(length, size - offset))
      const end = offset + left === size
      let head: Uint8Array | undefined = BlobReply.encode({ status: BlobStatus.FOUND, size, length: left })
      while (left > 0 || head !== undefined) {
        const bytes = left > 0 ? await cursor.next(left) : new Uint8Array(0)
        left -= bytes.length
        if (UPLOAD_CAP.isSet) await UPLOAD_CAP.take(bytes.length, stalled.signal, stalled.progress)
        await write(stream, head === undefined ? bytes : framed(head, bytes), stalled.signal)
        head = undefined
        stalled.progress()
      }
      if (end) await cursor.close()
    } finally {
      stalled.close()
    }
  }
}

/** @throws PeerFault for an invalid request */
export function parseRequest(bytes: Uint8Array): Piece {
  const { sha256, offset, length } = decoded(bytes)
  if (sha256.length !== 32)
    throw new PeerFault('MESSAGE_INVALID', `a blob request has a hash of ${sha256.length} bytes instead of 32`)
  if (!Number.isSafeInteger(offset) || length > LIMITS.blobPieceBytes) {
    throw new PeerFault(
      'MESSAGE_INVALID',
      `a blob request asks for ${length} bytes at ${offset}, ${LIMITS.blobPieceBytes} bytes are allowed`
    )
  }
  return { sha256: Buffer.from(sha256).toString('hex'), offset, length }
}

function decoded(bytes: Uint8Array): BlobRequest {
  try {
    return BlobRequest.decode(bytes)
  } catch (error) {
    throw new PeerFault('FRAME_MALFORMED', `a blob request cannot be decoded: ${errorMessage(error)}`, error)
  }
}

const READ_BYTES = 512 * 1024
/** Fits one Noise packet together with the frame and reply headers; 64 KiB would need two. */
const SEND_BYTES = 64 * 1024 - 64
/** Total read-ahead memory across all streams. */
const READ_AHEAD_BYTES = 32 * 1024 * 1024

interface Block {
  readonly buffer: Buffer
  start: number
  end: number
}

/**
 * Reads a blob sequentially, double-buffering large ones. Returns small copies, because libp2p may retain the buffers
 * it is given.
 */
class BlobCursor {
  readonly #memory: Limiter
  #releaseMemory: ReleaseReservation | undefined
  #blockBytes = 0
  #sha256 = ''
  #size = 0
  #position = 0
  #small: Uint8Array | undefined
  #path: string | undefined
  #start = 0
  #block: Block | undefined
  #ahead: Promise<Block> | undefined
  #readAt = 0

  constructor(memory: Limiter) {
    this.#memory = memory
  }

  /**
   * Whether a piece is the next in sequence or starts a blob. Honest nodes never seek, and each seek would open a file
   * and read a megabyte however little is requested.
   */
  isSequential({ sha256, offset }: Piece): boolean {
    if (sha256 === this.#sha256 && offset === this.#position) return true
    return offset === 0 && (this.#sha256 === '' || this.#position >= LIMITS.blobPieceBytes)
  }

  /** Seeks within a blob. Returns its size, or undefined if it is not stored. */
  async seek(blobs: BlobSource, sha256: string, offset: number): Promise<number | undefined> {
    if (sha256 === this.#sha256 && offset === this.#position) return this.#size
    if (sha256 !== this.#sha256 || this.#path !== undefined) {
      await this.close()
      const size = await blobs.size(sha256)
      if (size === undefined) return undefined
      await this.#open(blobs, sha256, size)
    }
    this.#position = offset
    if (this.#path !== undefined && offset < this.#size)
      this.#readAhead(offset, Buffer.allocUnsafeSlow(Math.min(this.#blockBytes, this.#size - offset)))
    return this.#size
  }

  async #open(blobs: BlobSource, sha256: string, size: number): Promise<void> {
    const content = await blobs.content(sha256)
    if (content instanceof Uint8Array) this.#small = content
    else {
      this.#path = content.hostPath
      this.#start = content.start ?? 0
      // Without a reservation the stream falls back to small blocks.
      this.#releaseMemory = this.#memory.tryReserve(undefined, 2 * READ_BYTES)
      this.#blockBytes = this.#releaseMemory === undefined ? SEND_BYTES : READ_BYTES
    }
    this.#sha256 = sha256
    this.#size = size
  }

  /** The next bytes, at least one and at most `max`. */
  async next(max: number): Promise<Uint8Array> {
    const bytes =
      this.#small === undefined
        ? await this.#fromFile(max)
        : this.#small.subarray(this.#position, this.#position + Math.min(max, SEND_BYTES))
    if (bytes.length === 0)
      throw new NightshiftError(
        'NS_E_DATA_CORRUPT',
        `stored content ${this.#sha256} ends at byte ${this.#position} of ${this.#size}`
      )
    this.#position += bytes.length
    return bytes
  }

  async #fromFile(max: number): Promise<Uint8Array> {
    if (this.#block === undefined || this.#block.start === this.#block.end) await this.#nextBlock()
    const block = this.#block
    if (block === undefined) return new Uint8Array(0)
    const length = Math.min(max, SEND_BYTES, block.end - block.start)
    const bytes = Buffer.allocUnsafeSlow(length)
    block.buffer.copy(bytes, 0, block.start, block.start + length)
    block.start += length
    return bytes
  }

  async #nextBlock(): Promise<void> {
    const used = this.#block?.buffer
    this.#block = await this.#ahead
    this.#ahead = undefined
    if (this.#readAt < this.#size)
      this.#readAhead(
        this.#readAt,
        used ?? Buffer.allocUnsafeSlow(Math.min(this.#blockBytes, this.#size - this.#readAt))
      )
  }

  #readAhead(offset: number, buffer: Buffer): void {
    const length = Math.min(buffer.length, this.#size - offset)
    this.#readAt = offset + length
    this.#ahead = readBlock(this.#path, buffer, this.#start + offset, length)
    // The error surfaces when the block is awaited, which may never happen.
    this.#ahead.catch(() => undefined)
  }

  async close(): Promise<void> {
    const reading = this.#ahead
    this.#path = undefined
    this.#small = undefined
    this.#block = undefined
    this.#ahead = undefined
    this.#sha256 = ''
    await reading?.catch(() => undefined)
    this.#releaseMemory?.()
    this.#blockBytes = 0
  }
}

/**
 * Reopens the file for each block. Otherwise a peer holding its stream open would keep a deleted blob on disk, outside
 * any quota.
 */
async function readBlock(path: string | undefined, buffer: Buffer, offset: number, length: number): Promise<Block> {
  return { buffer, start: 0, end: path === undefined ? 0 : await readFileAt(path, buffer, offset, length) }
}
