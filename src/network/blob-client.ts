import type { Connection, Libp2p } from '@libp2p/interface'
import { Buffer } from '#buffer'
import { unref } from '#timers'
import { asNightshiftError, errorMessage, NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { BlobRef, BlobSink } from '../model/services.ts'
import { BlobReply, BlobRequest, BlobStatus } from '../protocol/blob.ts'
import { deadline, Watchdog } from '../util/deadline.ts'
import { isRelayed } from './addresses.ts'
import {
  BLOB_MESSAGE_BYTES,
  BLOB_PROTOCOL,
  BLOB_STREAMS_PER_PEER,
  STREAM_IDLE_MS,
  BLOB_STALL_TIMEOUT_MS
} from './blob-server.ts'
import { connectionSubnet } from './limits/connection-slots.ts'
import { hasExcessWindow, type Incoming, incoming, applyReadAheadShare, ReadAheadShares } from './limits/read-ahead.ts'
import { PeerFault } from './peer-faults.ts'
import { scalePeerTimeout } from './peer-timeouts.ts'
import { framed, toError } from './stream-io.ts'
import { DOWNLOAD_CAP } from '../util/limits/bandwidth.ts'
import { Limiter } from '../util/limits/limiter.ts'

const EMPTY = new Uint8Array(0)
/** Pieces are stored in parts of this size, so that a peer stalling mid-piece cannot pin megabytes per stream. */
const PART_BYTES = 128 * 1024

/** Fetches blobs by hash in 1 MiB pieces, four in flight. The store verifies the hash before keeping a blob. */
export class BlobClient {
  readonly #streams: BlobStreamPool
  readonly #shares = new ReadAheadShares()
  /** Under a bandwidth cap, more fetches at a time would each be slow enough to time out. */
  readonly #cappedFetches = new Limiter(2)
  readonly #stop = new AbortController()

  constructor(node: Libp2p) {
    this.#streams = new BlobStreamPool(node)
  }

  /**
   * Fetches a blob unless the store already has it.
   * @throws NS_E_BLOB_MISSING, NS_E_BLOB_CORRUPT, NS_E_UNAUTHORIZED or NS_E_ABORTED; NS_E_UNREACHABLE if the peer is
   * not connected or stalls for 30 s
   */
  async fetch(peer: string, ref: BlobRef, into: BlobSink, signal: AbortSignal): Promise<void> {
    if (!/^[0-9a-f]{64}$/.test(ref.sha256) || !Number.isSafeInteger(ref.size) || ref.size < 0) {
      throw new NightshiftError(
        'NS_E_PROTOCOL',
        `${JSON.stringify(ref.sha256.slice(0, 80))} of ${ref.size} bytes is not a valid blob reference`
      )
    }
    if (await into.has(ref.sha256)) return
    if (!DOWNLOAD_CAP.isSet) return await this.#transfer(peer, ref, into, signal)
    const release = await this.#cappedFetches.acquire({ scope: peer, signal })
    await this.#transfer(peer, ref, into, signal).finally(release)
  }

  async #transfer(peer: string, ref: BlobRef, into: BlobSink, signal: AbortSignal): Promise<void> {
    const watchdog = new Watchdog(
      BLOB_STALL_TIMEOUT_MS,
      () => unreachable(peer, `no data received for ${BLOB_STALL_TIMEOUT_MS / 1000} s`),
      signal,
      this.#stop.signal
    )
    try {
      await into.put(ref.size === 0 ? EMPTY : this.#pull(peer, ref, watchdog, into.target), {
        expect: ref.sha256,
        maxBytes: ref.size,
        signal: watchdog.signal
      })
    } catch (error) {
      if (signal.aborted || this.#stop.signal.aborted)
        throw new NightshiftError('NS_E_ABORTED', `fetching ${ref.sha256} was aborted`, { cause: error })
      throw asNightshiftError(watchdog.signal.aborted ? watchdog.signal.reason : error, 'NS_E_UNREACHABLE')
    } finally {
      watchdog.close()
    }
  }

  close(): void {
    this.#stop.abort(new Error('the node is closing'))
    this.#streams.close()
  }

  async *#pull(peer: string, ref: BlobRef, watchdog: Watchdog, target?: Uint8Array): AsyncGenerator<Uint8Array> {
    // A cap delays the requests. Delaying the reads would let the peer send all pieces in flight at full speed.
    const inFlight = DOWNLOAD_CAP.isSet ? 1 : LIMITS.blobPiecesInFlight
    if (DOWNLOAD_CAP.isSet) await awaitBandwidth(ref, 0, watchdog)
    const { taken, length } = await this.#firstPiece(peer, ref, inFlight, watchdog)
    let finished = false
    try {
      for await (const part of pieces(taken, peer, ref, { firstLength: length, inFlight }, watchdog, target)) {
        applyReadAheadShare(taken)
        yield part
      }
      finished = true
    } finally {
      this.#shares.end(taken)
      if (finished) this.#streams.refund(peer, taken)
      else this.#streams.discard(peer, taken, new Error('the fetch was abandoned'))
    }
  }

  /**
   * Acquires a stream and its read-ahead share, requests the first pieces and waits for the first reply. Retries on
   * another stream if a pooled one is stale.
   */
  async #firstPiece(
    peer: string,
    ref: BlobRef,
    inFlight: number,
    watchdog: Watchdog
  ): Promise<{ taken: BlobStream; length: number }> {
    for (;;) {
      const taken = await this.#streams.take(peer, watchdog.signal)
      this.#shares.begin(taken)
      try {
        if (hasExcessWindow(taken)) throw new Error('the receive window exceeds the read-ahead share')
        for (let piece = 0; piece < inFlight; piece++) requestPiece(taken, ref, piece)
        return { taken, length: await readPieceLength(taken, peer, ref, 0, watchdog) }
      } catch (error) {
        const why = toError(error)
        this.#shares.end(taken)
        this.#streams.discard(peer, taken, why)
        if (taken.reused && !(why instanceof NightshiftError) && !watchdog.signal.aborted) continue
        throw fetchError(peer, why)
      }
    }
  }
}

/** @param firstLength length of the first piece, whose reply has already been read */
async function* pieces(
  taken: BlobStream,
  peer: string,
  ref: BlobRef,
  { firstLength, inFlight }: { readonly firstLength: number; readonly inFlight: number },
  watchdog: Watchdog,
  target?: Uint8Array
): AsyncGenerator<Uint8Array> {
  const count = Math.ceil(ref.size / LIMITS.blobPieceBytes)
  try {
    for (let piece = 0; piece < count; piece++) {
      if (piece > 0 && DOWNLOAD_CAP.isSet) await awaitBandwidth(ref, piece + inFlight - 1, watchdog)
      if (piece > 0) requestPiece(taken, ref, piece + inFlight - 1)
      const length = piece === 0 ? firstLength : await readPieceLength(taken, peer, ref, piece, watchdog)
      for (let left = length; left > 0; left -= PART_BYTES) {
        const at = piece * LIMITS.blobPieceBytes + length - left
        const part =
          target?.subarray(at, at + Math.min(left, PART_BYTES)) ?? Buffer.allocUnsafeSlow(Math.min(left, PART_BYTES))
        await taken.reader.readInto(part, part.length, watchdog.signal, watchdog.progress)
        yield part
      }
    }
  } catch (error) {
    throw fetchError(peer, toError(error))
  }
}

async function awaitBandwidth({ size }: BlobRef, piece: number, { signal, progress }: Watchdog): Promise<void> {
  const bytes = Math.min(LIMITS.blobPieceBytes, size - piece * LIMITS.blobPieceBytes)
  if (bytes > 0) await DOWNLOAD_CAP.take(bytes, signal, progress)
}

/** Ignores backpressure: while we waited, a peer that never reads could make us buffer megabytes. */
function requestPiece({ stream }: BlobStream, ref: BlobRef, piece: number): void {
  const offset = piece * LIMITS.blobPieceBytes
  if (offset >= ref.size) return
  const length = Math.min(LIMITS.blobPieceBytes, ref.size - offset)
  stream.send(framed(BlobRequest.encode({ sha256: new Uint8Array(Buffer.from(ref.sha256, 'hex')), offset, length })))
}

async function readPieceLength(
  { reader }: BlobStream,
  peer: string,
  ref: BlobRef,
  piece: number,
  { signal, progress }: Watchdog
): Promise<number> {
  const head = await reader.readMessage(BLOB_MESSAGE_BYTES, signal)
  if (head === undefined) throw new Error('it closed the stream')
  progress()
  return parseReply(head, peer, ref, piece)
}

/**
 * Parses a reply header and returns the payload length.
 * @throws NS_E_BLOB_MISSING, NS_E_UNAUTHORIZED, or NS_E_BLOB_CORRUPT if it does not match the request
 */
export function parseReply(head: Uint8Array, peer: string, ref: BlobRef, piece: number): number {
  const { status, size, length } = decoded(head)
  if (status === BlobStatus.MISSING)
    throw new NightshiftError('NS_E_BLOB_MISSING', `the peer ${peer} does not have the content ${ref.sha256}`, {
      remedy: 'fetch it from another peer'
    })
  if (status === BlobStatus.DENIED)
    throw new NightshiftError('NS_E_UNAUTHORIZED', `the peer ${peer} denied access to the content ${ref.sha256}`)
  const expected = Math.min(LIMITS.blobPieceBytes, ref.size - piece * LIMITS.blobPieceBytes)
  if (size !== ref.size || length !== expected) {
    throw corrupt(
      `the peer ${peer} sends ${length} of ${size} bytes for ${ref.sha256}, expected ${expected} of ${ref.size}`
    )
  }
  return length
}

function decoded(head: Uint8Array): BlobReply {
  try {
    return BlobReply.decode(head)
  } catch (error) {
    throw corrupt(`a reply cannot be decoded: ${errorMessage(error)}`)
  }
}

function corrupt(message: string): NightshiftError {
  return new NightshiftError('NS_E_BLOB_CORRUPT', message, { remedy: 'fetch it from another peer' })
}

/** Maps any error to one that `fetch` documents. */
function fetchError(peer: string, error: Error): Error {
  if (error instanceof PeerFault && error.offence)
    return corrupt(`the peer ${peer} broke the protocol: ${error.message}`)
  if (error instanceof PeerFault) return unreachable(peer, error.message, error)
  return error instanceof NightshiftError ? error : unreachable(peer, error.message, error)
}

const OPEN_TIMEOUT_MS = 10_000

interface BlobStream extends Incoming {
  /** taken from the pool, so the peer may have closed it */
  readonly reused: boolean
}

interface Pool {
  readonly idle: Array<BlobStream & { readonly since: number; readonly onMessage: () => void }>
  open: number
  readonly waiting: Array<() => void>
}

/** Per-peer stream pools, which save protocol negotiation on later fetches. */
class BlobStreamPool {
  readonly #node: Libp2p
  readonly #pools = new Map<string, Pool>()
  readonly #timer: NodeJS.Timeout

  constructor(node: Libp2p) {
    this.#node = node
    this.#timer = setInterval(() => this.#closeIdle(performance.now() - STREAM_IDLE_MS / 2), STREAM_IDLE_MS / 4)
    unref(this.#timer)
  }

  /** Acquires a stream, waiting while all are busy. The caller must release or discard it. */
  async take(peer: string, signal: AbortSignal): Promise<BlobStream> {
    const pool = this.#pool(peer)
    while (pool.open >= BLOB_STREAMS_PER_PEER && pool.idle.length === 0) await waitForFreeStream(pool, signal)
    for (;;) {
      const idle = pool.idle.pop()
      if (idle === undefined) break
      idle.stream.removeEventListener('message', idle.onMessage)
      if (usable(idle)) return { stream: idle.stream, reader: idle.reader, subnet: idle.subnet, reused: true }
      this.discard(peer, idle, new Error('the stream is not reusable'))
    }
    // Discarding the last stream removes the pool.
    this.#pools.set(peer, pool)
    pool.open++
    try {
      return await this.#open(peer, signal)
    } catch (error) {
      this.#onStreamClosed(peer, pool)
      throw error
    }
  }

  /** Pools a stream with no outstanding requests. Unsolicited data discards it, to avoid buffering megabytes. */
  refund(peer: string, taken: BlobStream): void {
    const discard = (): void => this.discard(peer, taken, new Error('the stream is not reusable'))
    if (!usable(taken)) return discard()
    const pool = this.#pool(peer)
    const onMessage = (): void => {
      if (!pool.idle.includes(idle)) return
      pool.idle.splice(pool.idle.indexOf(idle), 1)
      discard()
    }
    const idle = { ...taken, since: performance.now(), onMessage }
    taken.stream.addEventListener('message', onMessage)
    pool.idle.push(idle)
    pool.waiting.shift()?.()
  }

  discard(peer: string, { stream }: BlobStream, why: Error): void {
    stream.abort(why)
    this.#onStreamClosed(peer, this.#pool(peer))
  }

  close(): void {
    clearInterval(this.#timer)
    this.#closeIdle(Infinity)
  }

  async #open(peer: string, signal: AbortSignal): Promise<BlobStream> {
    const connection = connectionTo(this.#node, peer)
    try {
      const stream = await connection.newStream(BLOB_PROTOCOL, {
        signal: deadline(scalePeerTimeout(OPEN_TIMEOUT_MS), signal),
        maxOutboundStreams: BLOB_STREAMS_PER_PEER,
        runOnLimitedConnection: true
      })
      return { ...incoming(stream, connectionSubnet(connection)), reused: false }
    } catch (error) {
      signal.throwIfAborted()
      throw unreachable(peer, toError(error).message, error)
    }
  }

  #pool(peer: string): Pool {
    const known = this.#pools.get(peer) ?? { idle: [], open: 0, waiting: [] }
    this.#pools.set(peer, known)
    return known
  }

  #onStreamClosed(peer: string, pool: Pool): void {
    pool.open--
    pool.waiting.shift()?.()
    if (pool.open === 0 && pool.waiting.length === 0) this.#pools.delete(peer)
  }

  #closeIdle(before: number): void {
    for (const [peer, pool] of this.#pools) {
      while (pool.idle[0] !== undefined && pool.idle[0].since <= before) {
        const idle = pool.idle.shift()
        if (idle !== undefined) this.discard(peer, idle, new Error('no longer needed'))
      }
    }
  }
}

/**
 * An open connection to a peer, preferably direct.
 * @throws NS_E_UNREACHABLE
 */
export function connectionTo(node: Libp2p, peer: string): Connection {
  const open = node
    .getConnections()
    .filter(({ remotePeer, status }) => status === 'open' && remotePeer.toString() === peer)
  const connection = open.find(({ remoteAddr }) => !isRelayed(remoteAddr)) ?? open[0]
  if (connection === undefined) throw unreachable(peer, 'there is no connection to it')
  return connection
}

function usable({ stream, reader }: BlobStream): boolean {
  return stream.status === 'open' && stream.remoteWriteStatus === 'writable' && !reader.ended && reader.buffered === 0
}

async function waitForFreeStream(pool: Pool, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted()
  await new Promise<void>((resolve, reject) => {
    const proceed = (): void => {
      signal.removeEventListener('abort', onAbort)
      resolve()
    }
    const onAbort = (): void => {
      pool.waiting.splice(pool.waiting.indexOf(proceed), 1)
      reject(signal.reason as Error)
    }
    pool.waiting.push(proceed)
    signal.addEventListener('abort', onAbort, { once: true })
  })
}

function unreachable(peer: string, why: string, cause?: unknown): NightshiftError {
  return new NightshiftError('NS_E_UNREACHABLE', `cannot fetch content from the peer ${peer}: ${why}`, {
    remedy: 'try again, or fetch it from another peer',
    cause
  })
}
