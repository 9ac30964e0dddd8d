import type { Connection, Libp2p } from '@libp2p/interface'
import { Limiter } from '../../util/limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Logger } from '../../util/logger.ts'
import { connectionSubnet } from './connection-slots.ts'
import { partialFrameBytes } from '../libp2p/muxer.ts'
import { bytesWithinShare } from './read-ahead.ts'
import { unreadBytes } from '../stream-io.ts'

const POLL_MS = 1000

interface UnreadInit {
  readonly node: Libp2p
  /** whether a peer is allowlisted, and so exempt */
  readonly isAllowlisted: (peer: string) => boolean
  readonly log: Logger
}

/**
 * Bounds the total unread data from untrusted peers by closing the largest connection of the heaviest subnet.
 * @returns a function that stops the monitor
 */
export function boundUnread(init: UnreadInit): () => void {
  const timer = setInterval(() => closeLargest(init), POLL_MS).unref()
  return () => clearInterval(timer)
}

function closeLargest({ node, isAllowlisted, log }: UnreadInit): void {
  const unread = new Limiter<Connection>()
  for (const connection of node.getConnections())
    if (!isAllowlisted(connection.remotePeer.toString()))
      unread.hold(connection, connectionSubnet(connection), heldBy(connection))
  if (unread.total <= LIMITS.unreadBytes) return
  log.debug({ bytes: unread.total }, 'closing connections: too much unread data from untrusted peers')
  for (const connection of unread.evict(LIMITS.unreadBytes, 'largest'))
    connection.abort(new Error('the peer sends more than is read, and others need the memory'))
}

function heldBy(connection: Connection): number {
  // Exclude read-ahead shares, or attackers could fill the remaining budget and get an honest transfer evicted.
  const counted = connection.streams.map(stream => Math.max(0, unreadBytes(stream) - bytesWithinShare(stream)))
  return counted.reduce((sum, bytes) => sum + bytes, partialFrameBytes(connection))
}
