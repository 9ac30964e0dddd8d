import { type Connection, type DialTarget, isPeerId, type PeerId } from '@libp2p/interface'
import type { OpenConnectionOptions } from '@libp2p/interface-internal'
import { peerIdFromString } from '@libp2p/peer-id'
import { PriorityQueue } from '@libp2p/utils'
import type { Multiaddr } from '@multiformats/multiaddr'
import { peerOf } from '../addresses.ts'

/** The priority of dials to addresses that the owner named. It is passed on to that of a relay on their way. */
export const TOLD = 100

export function isToldDial(options: object = {}): boolean {
  return 'priority' in options && options.priority === TOLD
}

/** libp2p's class has this property, its type does not. */
interface Dialing {
  readonly getConnections: (peer: PeerId) => readonly Connection[]
  readonly dialQueue: { dial: (target: DialTarget, options?: OpenConnectionOptions) => Promise<Connection> }
}

/**
 * Gives what the owner named a queue of its own. libp2p makes one dial of all those to a peer, and strangers can keep
 * that busy with silent addresses: they say that the peer is there, in the DHT or as their relay. They get no dial at
 * all where there is a better way: its connection would take the place of the good one, whenever they let it through.
 * @param hasNamedWay whether the owner named an address of a peer that did not fail last time
 */
export function dialToldApart(
  { connectionManager }: { readonly connectionManager: object },
  hasNamedWay: (peer: string) => boolean = () => false
): void {
  const manager = connectionManager as Dialing
  const { dialQueue } = manager
  const { dial } = dialQueue
  const apart: unknown = Object.create(dialQueue, { queue: { value: new PriorityQueue() } })
  dialQueue.dial = async (target, options) => {
    if (isToldDial(options)) return await dial.call(apart, target, options)
    const peers = isPeerId(target) ? [target] : [target].flat().flatMap(address => idAt(address) ?? [])
    // libp2p would dial again where the connection leads through a relay
    const open = peers.flatMap(peer => manager.getConnections(peer)).find(({ status }) => status === 'open')
    if (open !== undefined && options?.force !== true) return open
    if (peers.some(peer => hasNamedWay(peer.toString()))) throw new Error('the peer is dialled where its owner said')
    return await dial.call(dialQueue, target, options)
  }
}

function idAt(address: Multiaddr): PeerId | undefined {
  const id = peerOf(address)
  // one id can be written in several ways
  return id === undefined ? undefined : peerIdFromString(id)
}
