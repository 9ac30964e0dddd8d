import { multiaddr } from '@multiformats/multiaddr'
import { endpointOf, isRelayed, scopeOf } from './addresses.ts'

const MAX_DIRECT = 6
const MAX_RELAYED = 2
const RANKS = ['name', 'public', 'private', 'loopback'] as const

/**
 * The addresses to give to another machine, without this node's peer id: DNS names, public and private IP addresses,
 * then relays. Loopback is a last resort.
 */
export function advertisedAddresses(addresses: readonly string[]): readonly string[] {
  const all = [...new Set(addresses.map(address => address.replace(/\/p2p\/\w+$/, '')))]
  const ranked = all.toSorted((a, b) => RANKS.indexOf(kindOf(a)) - RANKS.indexOf(kindOf(b)))
  const remote = ranked.filter(address => kindOf(address) !== 'loopback')
  const usable = remote.length > 0 ? remote : ranked
  const relayed = usable.filter(address => isRelayed(multiaddr(address)))
  const direct = usable.filter(address => !relayed.includes(address))
  return [...direct.slice(0, MAX_DIRECT), ...relayed.slice(0, MAX_RELAYED)]
}

function kindOf(address: string): (typeof RANKS)[number] {
  const endpoint = endpointOf(multiaddr(address))
  return endpoint === undefined ? 'name' : scopeOf(endpoint.ip)
}
