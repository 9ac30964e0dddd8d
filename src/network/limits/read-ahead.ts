import type { Stream } from '@libp2p/interface'
import { Limiter } from '../../util/limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { BLOB_STREAMS_PER_PEER } from '../blob-server.ts'
import { grantedBytes, limitWindow } from '../libp2p/muxer.ts'
import { StreamReader, unreadBytes } from '../stream-io.ts'

/** Read-ahead bytes per transfer. The minimum is the initial stream window. */
export const READ_AHEAD = { min: 256 * 1024, max: (LIMITS.blobPiecesInFlight + 1) * LIMITS.blobPieceBytes } as const
/** Unread data is at most three shares: the reader's buffer and two windows. */
const UNREAD_SHARES = 3
/** Large enough that a single peer is never throttled. */
const TOTAL_BYTES = BLOB_STREAMS_PER_PEER * READ_AHEAD.max

/** A blob download stream and its remote subnet. */
export interface Incoming {
  readonly stream: Stream
  readonly reader: StreamReader
  readonly subnet: string
}

/**
 * Starts reading a download. The sender can close the stream to escape accounting, so the transfer fails if more than
 * a minimum share's worth is then unread.
 */
export function incoming(stream: Stream, subnet: string): Incoming {
  const reader = new StreamReader(stream, READ_AHEAD.min)
  const discardIfOverLimit = (): void => {
    if (unreadBytes(stream) > UNREAD_SHARES * READ_AHEAD.min) reader.discard()
  }
  // Deferred: the closing frame can carry megabytes, which arrive after the event.
  stream.addEventListener('close', () => queueMicrotask(discardIfOverLimit))
  return { stream, reader, subnet }
}

/**
 * Divides read-ahead memory equally among subnets, then among their transfers. Otherwise an attacker with dozens of
 * transfers could saturate the disk and pin megabytes for each. Senders are slowed rather than dropped, since honest
 * ones also outrun a slow disk.
 */
export class ReadAheadShares {
  readonly #transfers = new Limiter<Stream>()

  begin({ stream, subnet }: Incoming): void {
    this.#transfers.hold(stream, subnet)
    SHARES.set(stream, () => TOTAL_BYTES / this.#transfers.activeScopes / this.#transfers.used(subnet))
  }

  end({ stream }: Incoming): void {
    SHARES.delete(stream)
    this.#transfers.release(stream)
  }
}

const SHARES = new WeakMap<Stream, () => number>()

function shareOf(stream: Stream): number | undefined {
  const share = SHARES.get(stream)?.()
  return share === undefined ? undefined : Math.min(READ_AHEAD.max, Math.max(READ_AHEAD.min, Math.floor(share)))
}

/** Applies a transfer's current share to its buffer and window. */
export function applyReadAheadShare({ stream, reader }: Incoming): void {
  reader.highWaterMark = shareOf(stream) ?? READ_AHEAD.min
  limitWindow(stream, reader.highWaterMark)
}

/**
 * The unread bytes that a transfer's share allows; 0 for other streams. A sender can exceed this with window credit
 * saved from a larger share.
 */
export function bytesWithinShare(stream: Stream): number {
  return UNREAD_SHARES * (shareOf(stream) ?? 0)
}

/**
 * Whether a stream has more window credit than its share allows. Credit cannot be revoked, so honest senders would use
 * it and be evicted when the disk is briefly busy.
 */
export function hasExcessWindow({ stream }: Incoming): boolean {
  return grantedBytes(stream) > bytesWithinShare(stream)
}
