import { isIPv4 } from 'node:net'
import type { Connection, Libp2p } from '@libp2p/interface'
import { endpointOf, isRelayed, publicNetwork, scopeOf, sharedAddress } from '../addresses.ts'

/**
 * Returns what lists the public IPv4 addresses at which connected peers say that they see this node: one of each site,
 * and first those that most sites name. Any may be a lie.
 */
export function watchSeenAt(node: Pick<Libp2p, 'addEventListener' | 'getConnections'>): () => readonly string[] {
  const told = new WeakMap<Connection, string>()
  node.addEventListener('peer:identify', ({ detail: { connection, observedAddr } }) => {
    // an honest peer would name the relay, and a liar have a say through each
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
