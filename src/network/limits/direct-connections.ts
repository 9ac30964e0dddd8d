import type { Connection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { isRelayed, publicNetwork, resolvedRemoteAddress, RELAYED_HOST, workerHost } from '../addresses.ts'
import type { NetworkNode } from '../libp2p/node.ts'
import type { NetworkContext } from '../context.ts'

interface OpenPortInit extends NetworkContext<'log' | 'policy' | 'isAllowlisted'> {
  readonly node: NetworkNode
}

interface DirectConnectionGuard {
  /** the host identity of a worker on this connection */
  readonly hostOf: (connection: Connection) => string | undefined
  readonly stop: () => void
}

/**
 * Makes untrusted peers connect directly to a reachable coordinator. A relay would give each a second host identity
 * (Sybil attack), and any peer can force relay use by reporting a failed dial-back. So the only accepted proof of
 * reachability is an inbound connection from the internet, which no peer can fake or retract.
 */
export function requireDirectConnections({ node, policy, isAllowlisted, log }: OpenPortInit): DirectConnectionGuard {
  /** our listen addresses at the last inbound connection from the internet */
  let openAt: readonly string[] | undefined
  let hasWarned = false
  const asRelayed = new WeakSet<Connection>()
  const own = (): readonly string[] => node.services.own.listening().map(String)
  const isFromOutside = ({ direction, remoteAddr }: Connection): boolean =>
    // `mayDial` excludes this machine's own public addresses.
    direction === 'inbound' && publicNetwork(remoteAddr) !== undefined && policy.mayDial(remoteAddr)
  const isOpen = (): boolean => {
    const now = own()
    return openAt?.every(address => now.includes(address)) === true || node.getConnections().some(isFromOutside)
  }
  // A host that dials in over IPv4 could get a second key dialled over IPv6, with nothing linking the two.
  const isOtherIpFamily = (address: Multiaddr): boolean =>
    !own().some(mine => mine.startsWith(`/${address.getComponents()[0]?.name ?? ''}/`)) && isOpen()
  policy.isWorthDialing = address => !isOtherIpFamily(address)
  const onOpen = ({ detail }: CustomEvent<Connection>): void => {
    if (isFromOutside(detail)) openAt = own()
    else if (!isRelayed(detail.remoteAddr) || !isOpen()) return
    // Includes outbound connections, such as the DHT's.
    for (const connection of node.getConnections()) {
      const peer = connection.remotePeer.toString()
      if (!(isRelayed(connection.remoteAddr) || asRelayed.has(connection)) || isAllowlisted(peer)) continue
      const why = 'this coordinator is publicly reachable, so untrusted peers must dial it directly'
      log[hasWarned ? 'debug' : 'warn']({ peer, why }, 'a connection through a relay was closed')
      hasWarned = true
      connection.abort(new Error(why))
    }
  }
  const hostOf = (connection: Connection): string | undefined => {
    const { direction, remotePeer } = connection
    const address = resolvedRemoteAddress(connection)
    const isDialled = direction === 'outbound' && publicNetwork(address) !== undefined
    if (!isDialled || isAllowlisted(remotePeer.toString())) return workerHost(address)
    if (isOtherIpFamily(address)) connection.abort(new Error('untrusted peers must dial this coordinator directly'))
    else if (isOpen()) return workerHost(address)
    // Anyone can get dialled through the DHT, and could then verify the results of their own relayed keys.
    asRelayed.add(connection)
    return RELAYED_HOST
  }
  node.addEventListener('connection:open', onOpen)
  return { hostOf, stop: () => node.removeEventListener('connection:open', onOpen) }
}
