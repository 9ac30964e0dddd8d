import type { Stream } from '@libp2p/interface'
import { Limiter } from '../../limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { BLOB_STREAMS_PER_PEER } from '../blob-server.ts'
import { grantedBytes, limitWindow } from '../libp2p/muxer.ts'
import { StreamReader, unreadBytes } from '../stream-io.ts'

/** Of one transfer, bytes. The least is what a stream may send from its start. */
export const READ_AHEAD = { least: 256 * 1024, most: (LIMITS.blobPiecesInFlight + 1) * LIMITS.blobPieceBytes } as const
/** A transfer has so many times its share unread at most: its reader's part, and two windows. */
const UNREAD_SHARES = 3
/** One peer alone is not slowed. */
const OF_ALL_BYTES = BLOB_STREAMS_PER_PEER * READ_AHEAD.most

/** A stream on which content comes from a site. */
export interface Incoming {
  readonly stream: Stream
  readonly reader: StreamReader
  readonly site: string
}

/**
 * Begins to read a stream for content. No limit counts it once it has closed, which is up to its sender: so no more
 * waits for the disk then than any transfer may have, or the transfer fails.
 */
export function incoming(stream: Stream, site: string): Incoming {
  const reader = new StreamReader(stream, READ_AHEAD.least)
  const dropMuch = (): void => {
    if (unreadBytes(stream) > UNREAD_SHARES * READ_AHEAD.least) reader.discard()
  }
  // a moment later: the frame that closes it can have megabytes, and those come after the event
  stream.addEventListener('close', () => queueMicrotask(dropMuch))
  return { stream, reader, site }
}

/**
 * Shares out how far content may come ahead of the disk: equally among sites, and among the transfers of each. A
 * stranger can have dozens at a time, and keep the disk busy, so that megabytes of each would wait in memory. Senders
 * are slowed and not cut off, as honest ones outrun a slow disk too.
 */
export class ReadAheadShares {
  readonly #transfers = new Limiter<Stream>()

  begin({ stream, site }: Incoming): void {
    this.#transfers.hold(stream, site)
    SHARES.set(stream, () => OF_ALL_BYTES / this.#transfers.activeScopes / this.#transfers.used(site))
  }

  end({ stream }: Incoming): void {
    SHARES.delete(stream)
    this.#transfers.release(stream)
  }
}

const SHARES = new WeakMap<Stream, () => number>()

function shareOf(stream: Stream): number | undefined {
  const share = SHARES.get(stream)?.()
  return share === undefined ? undefined : Math.min(READ_AHEAD.most, Math.max(READ_AHEAD.least, Math.floor(share)))
}

/** Holds a transfer to the share that it has now. */
export function keepToShare({ stream, reader }: Incoming): void {
  reader.highWaterMark = shareOf(stream) ?? READ_AHEAD.least
  limitWindow(stream, reader.highWaterMark)
}

/**
 * What the share of a transfer leaves unread at most; 0 for any other stream. A sender can have more, by saving up the
 * room that it was granted while its share was larger.
 */
export function bytesWithinShare(stream: Stream): number {
  return UNREAD_SHARES * (shareOf(stream) ?? 0)
}

/**
 * True for a stream that has room left from calmer times, which cannot be taken back. An honest sender would use it
 * all, and many of them would lose their connections when the disk is busy for a moment.
 */
export function hasSavedUp({ stream }: Incoming): boolean {
  return grantedBytes(stream) > bytesWithinShare(stream)
}
