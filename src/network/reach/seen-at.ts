import { isIPv4 } from 'node:net'
import type { Connection, Libp2p } from '@libp2p/interface'
import { endpointOf, isRelayed, publicNetwork, scopeOf, sharedAddress } from '../addresses.ts'

/**
 * Tracks this node's public IPv4 addresses as observed by peers. The returned function ranks them with one vote per
 * subnet. Any may be forged.
 */
export function watchSeenAt(node: Pick<Libp2p, 'addEventListener' | 'getConnections'>): () => readonly string[] {
  const told = new WeakMap<Connection, string>()
  node.addEventListener('peer:identify', ({ detail: { connection, observedAddr } }) => {
    // An honest peer would report the relay's address, and a malicious one would get a vote per relay.
    if (isRelayed(connection.remoteAddr)) return
    const ip = observedAddr === undefined ? undefined : endpointOf(observedAddr)?.ip
    if (ip !== undefined && isIPv4(ip) && scopeOf(ip) === 'public') told.set(connection, ip)
  })
  return () => {
    const bySite = new Map<string | undefined, string>()
    for (const connection of node.getConnections()) {
      const [ip, { remoteAddr }] = [told.get(connection), connection]
      if (ip !== undefined) bySite.set(publicNetwork(remoteAddr) ?? sharedAddress(remoteAddr), ip)
    }
    const sites = new Map<string, number>()
    for (const ip of bySite.values()) sites.set(ip, (sites.get(ip) ?? 0) + 1)
    return [...sites].sort(([, one], [, other]) => other - one).map(([ip]) => ip)
  }
}
