import type { Connection, Libp2p } from '@libp2p/interface'
import type { Logger } from '../../util/logger.ts'
import { siteAt } from './connection-places.ts'
import { halfFrameBytes } from '../libp2p/muxer.ts'
import { bytesWithinShare } from './read-ahead.ts'
import { unreadBytes } from '../stream-io.ts'

/** Of all strangers together. Each connection can have megabytes, and one host hundreds of connections. */
export const UNREAD = { mostBytes: 128 * 1024 * 1024, lookMs: 1000 } as const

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
  const timer = setInterval(() => closeLargest(init), UNREAD.lookMs).unref()
  return () => clearInterval(timer)
}

function closeLargest({ node, isNamed, log }: UnreadInit): void {
  const held = node
    .getConnections()
    .map(connection => ({ connection, site: siteAt(connection), bytes: heldBy(connection) }))
    .filter(({ connection, bytes }) => bytes > 0 && !isNamed(connection.remotePeer.toString()))
  let all = held.reduce((sum, { bytes }) => sum + bytes, 0)
  if (all <= UNREAD.mostBytes) return
  log.debug({ bytes: all }, 'connections are closed: what strangers sent takes too much memory')
  const sites = new Map<string, number>()
  for (const { site, bytes } of held) sites.set(site, (sites.get(site) ?? 0) + bytes)
  const ofSite = ({ site }: { readonly site: string }): number => sites.get(site) ?? 0
  while (all > UNREAD.mostBytes) {
    const largest = held.reduce((a, b) => ((ofSite(b) - ofSite(a) || b.bytes - a.bytes) > 0 ? b : a))
    held.splice(held.indexOf(largest), 1)
    sites.set(largest.site, ofSite(largest) - largest.bytes)
    all -= largest.bytes
    largest.connection.abort(new Error('the peer sends more than is read, and others need the memory'))
  }
}

function heldBy(connection: Connection): number {
  // with all of an honest transfer, strangers could fill the rest and have its connection closed
  const counted = connection.streams.map(stream => Math.max(0, unreadBytes(stream) - bytesWithinShare(stream)))
  return counted.reduce((sum, bytes) => sum + bytes, halfFrameBytes(connection))
}
