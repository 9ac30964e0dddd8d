import type { Connection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { Logger } from '../../util/logger.ts'
import { isRelayed, publicNetwork, reachedAt, RELAYED_HOST, workerHost } from '../addresses.ts'
import type { DialPolicy } from './dial-policy.ts'
import type { NetworkNode } from '../libp2p/node.ts'

interface OpenPortInit {
  readonly node: NetworkNode
  readonly policy: DialPolicy
  readonly isNamed: (peer: string) => boolean
  readonly log: Logger
}

interface DirectStrangers {
  /** the host that a worker on this connection counts as */
  readonly hostOf: (connection: Connection) => string | undefined
  readonly stop: () => void
}

/**
 * Keeps strangers from coming through a relay to a coordinator that they can dial. Each would have a second host there,
 * and any of them can have it use a relay by saying that it found no way. So only a connection that has come from the
 * internet counts as the sign of an open port: no peer can make that up, or take it back.
 */
export function keepStrangersDirect({ node, policy, isNamed, log }: OpenPortInit): DirectStrangers {
  /** the addresses of this node when it was last dialled */
  let openAt: readonly string[] | undefined
  let hasWarned = false
  const asRelayed = new WeakSet<Connection>()
  const own = (): readonly string[] => node.services.own.listening().map(String)
  const isFromOutside = ({ direction, remoteAddr }: Connection): boolean =>
    // the policy knows the public addresses of this machine itself
    direction === 'inbound' && publicNetwork(remoteAddr) !== undefined && policy.mayDial(remoteAddr)
  const isOpen = (): boolean => {
    const now = own()
    return openAt?.every(address => now.includes(address)) === true || node.getConnections().some(isFromOutside)
  }
  // a stranger that dials by IPv4 could have another key dialled by IPv6, and nothing ties the two together
  const isSecondWay = (address: Multiaddr): boolean =>
    !own().some(mine => mine.startsWith(`/${address.getComponents()[0]?.name ?? ''}/`)) && isOpen()
  policy.isOfUse = address => !isSecondWay(address)
  const onOpen = ({ detail }: CustomEvent<Connection>): void => {
    if (isFromOutside(detail)) openAt = own()
    else if (!isRelayed(detail.remoteAddr) || !isOpen()) return
    // also those that this node has dialled, as it does for the DHT
    for (const connection of node.getConnections()) {
      const peer = connection.remotePeer.toString()
      if (!(isRelayed(connection.remoteAddr) || asRelayed.has(connection)) || isNamed(peer)) continue
      const why = 'this coordinator has been dialled from the internet, so strangers have to dial it too'
      log[hasWarned ? 'debug' : 'warn']({ peer, why }, 'a connection through a relay was closed')
      hasWarned = true
      connection.abort(new Error(why))
    }
  }
  const hostOf = (connection: Connection): string | undefined => {
    const { direction, remotePeer } = connection
    const address = reachedAt(connection)
    const isDialled = direction === 'outbound' && publicNetwork(address) !== undefined
    if (!isDialled || isNamed(remotePeer.toString())) return workerHost(address)
    if (isSecondWay(address)) connection.abort(new Error('strangers have to dial this coordinator where it listens'))
    else if (isOpen()) return workerHost(address)
    // any stranger can have itself dialled for the DHT, and would confirm what its other keys bring through a relay
    asRelayed.add(connection)
    return RELAYED_HOST
  }
  node.addEventListener('connection:open', onOpen)
  return { hostOf, stop: () => node.removeEventListener('connection:open', onOpen) }
}
