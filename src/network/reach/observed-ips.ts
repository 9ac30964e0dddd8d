import { isIPv4 } from 'node:net'
import type { Connection, Libp2p } from '@libp2p/interface'
import { endpointOf, isRelayed, publicNetwork, scopeOf, sharedAddress } from '../addresses.ts'
import { countsOf } from '../../util/counts.ts'

/**
 * Tracks this node's public IPv4 addresses as observed by peers. The returned function ranks them with one vote per
 * subnet. Any may be forged.
 */
export function trackObservedIps(node: Pick<Libp2p, 'addEventListener' | 'getConnections'>): () => readonly string[] {
  const observed = new WeakMap<Connection, string>()
  node.addEventListener('peer:identify', ({ detail: { connection, observedAddr } }) => {
    // An honest peer would report the relay's address, and a malicious one would get a vote per relay.
    if (isRelayed(connection.remoteAddr)) return
    const ip = observedAddr === undefined ? undefined : endpointOf(observedAddr)?.ip
    if (ip !== undefined && isIPv4(ip) && scopeOf(ip) === 'public') observed.set(connection, ip)
  })
  return () => {
    const bySubnet = new Map<string | undefined, string>()
    for (const connection of node.getConnections()) {
      const [ip, { remoteAddr }] = [observed.get(connection), connection]
      if (ip !== undefined) bySubnet.set(publicNetwork(remoteAddr) ?? sharedAddress(remoteAddr), ip)
    }
    const votes = countsOf([...bySubnet.values()])
    return [...votes].sort(([, one], [, other]) => other - one).map(([ip]) => ip)
  }
}
