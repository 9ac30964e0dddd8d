import type { Connection, Libp2p } from '@libp2p/interface'
import { Limiter } from '../../limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Logger } from '../../util/logger.ts'
import { siteAt } from './connection-places.ts'
import { halfFrameBytes } from '../libp2p/muxer.ts'
import { bytesWithinShare } from './read-ahead.ts'
import { unreadBytes } from '../stream-io.ts'

const POLL_MS = 1000

interface UnreadInit {
  readonly node: Libp2p
  /** whether the owner named a peer; its connections do not count */
  readonly isNamed: (peer: string) => boolean
  readonly log: Logger
}

/**
 * Keeps what has come of strangers, and is not read yet, within one budget. Beyond that the site that takes most loses
 * its largest connection.
 * @returns what stops it
 */
export function boundUnread(init: UnreadInit): () => void {
  const timer = setInterval(() => closeLargest(init), POLL_MS).unref()
  return () => clearInterval(timer)
}

function closeLargest({ node, isNamed, log }: UnreadInit): void {
  const unread = new Limiter<Connection>()
  for (const connection of node.getConnections())
    if (!isNamed(connection.remotePeer.toString())) unread.hold(connection, siteAt(connection), heldBy(connection))
  if (unread.total <= LIMITS.unreadBytes) return
  log.debug({ bytes: unread.total }, 'connections are closed: what strangers sent takes too much memory')
  for (const connection of unread.evict(LIMITS.unreadBytes, 'largest'))
    connection.abort(new Error('the peer sends more than is read, and others need the memory'))
}

function heldBy(connection: Connection): number {
  // with all of an honest transfer, strangers could fill the rest and have its connection closed
  const counted = connection.streams.map(stream => Math.max(0, unreadBytes(stream) - bytesWithinShare(stream)))
  return counted.reduce((sum, bytes) => sum + bytes, halfFrameBytes(connection))
}
