import { type Connection, type DialTarget, isPeerId, type PeerId } from '@libp2p/interface'
import type { OpenConnectionOptions } from '@libp2p/interface-internal'
import { peerIdFromString } from '@libp2p/peer-id'
import { PriorityQueue } from '@libp2p/utils'
import type { Multiaddr } from '@multiformats/multiaddr'
import { endpointOf, isRelayed, peerOf, scopeOf } from '../addresses.ts'

/** Marks dials to configured addresses. libp2p propagates it to the dial of an intermediate relay. */
export const CONFIGURED_DIAL_PRIORITY = 100

export function isConfiguredDial(options: object = {}): boolean {
  return 'priority' in options && options.priority === CONFIGURED_DIAL_PRIORITY
}

/** The kinds of route to a peer, best first. */
export const ROUTES = ['private', 'public', 'relayed'] as const

export function routeOf(address: Multiaddr): (typeof ROUTES)[number] {
  if (isRelayed(address)) return 'relayed'
  const endpoint = endpointOf(address)
  return endpoint === undefined || scopeOf(endpoint.ip) === 'public' ? 'public' : 'private'
}

/** libp2p internals missing from its public types. */
interface ConnectionManagerInternals {
  readonly getConnections: (peer: PeerId) => readonly Connection[]
  readonly dialQueue: { dial: (target: DialTarget, options?: OpenConnectionOptions) => Promise<Connection> }
}

/**
 * Gives configured addresses their own dial queues, one for each kind of route. libp2p merges all dials to a peer, so
 * an attacker could stall them by advertising unresponsive addresses for it, in the DHT or as their relay. Other
 * addresses are not dialled while a better route exists, since their connection would replace the good one.
 * @param hasConfiguredRoute whether the peer has a configured address whose last dial did not fail
 */
export function isolateConfiguredDials(
  { connectionManager }: { readonly connectionManager: object },
  hasConfiguredRoute: (peer: string) => boolean = () => false
): void {
  const manager = connectionManager as ConnectionManagerInternals
  const { dialQueue } = manager
  const { dial } = dialQueue
  const newQueue = (): unknown => Object.create(dialQueue, { queue: { value: new PriorityQueue() } })
  const configuredQueues = { private: newQueue(), public: newQueue(), relayed: newQueue() }
  dialQueue.dial = async (target, options) => {
    if (isConfiguredDial(options)) {
      const [first] = isPeerId(target) ? [] : [target].flat()
      return await dial.call(configuredQueues[first === undefined ? 'public' : routeOf(first)], target, options)
    }
    const peers = isPeerId(target) ? [target] : [target].flat().flatMap(address => idAt(address) ?? [])
    // libp2p would redial if the existing connection is relayed.
    const open = peers.flatMap(peer => manager.getConnections(peer)).find(({ status }) => status === 'open')
    if (open !== undefined && options?.force !== true) return open
    if (peers.some(peer => hasConfiguredRoute(peer.toString()))) throw new Error('the peer has a configured address')
    return await dial.call(dialQueue, target, options)
  }
}

function idAt(address: Multiaddr): PeerId | undefined {
  const id = peerOf(address)
  // Parse the id, since it has several text encodings.
  return id === undefined ? undefined : peerIdFromString(id)
}
