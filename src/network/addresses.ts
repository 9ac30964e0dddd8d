import { isIPv4, isIPv6 } from 'node:net'
import type { Connection } from '@libp2p/interface'
import { isPrivateIp } from '@libp2p/utils'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { SHARED_ADDRESS } from '../protocol/transport.ts'
import { tcpSocketOf } from './libp2p/socket.ts'

/** An IP address and TCP port that a node can be dialled at. */
export interface DialAddress {
  readonly ip: string
  readonly port: number
}

/** From where an IP address can be reached: this machine, this network, everywhere. */
type Scope = 'loopback' | 'private' | 'public'

/** The endpoint of an address that begins with `/ip4|ip6/…/tcp/…`; undefined for names, other transports and port 0. */
export function endpointOf(address: Multiaddr): DialAddress | undefined {
  const [first, second] = address.getComponents()
  if (first === undefined || second?.name !== 'tcp' || (first.name !== 'ip4' && first.name !== 'ip6')) return undefined
  const ip = first.value ?? ''
  const port = Number(second.value)
  if ((first.name === 'ip4' ? !isIPv4(ip) : !isIPv6(ip)) || !Number.isInteger(port) || port < 1) return undefined
  return { ip: plainIp(ip), port }
}

/** What is dialled for an address: a host and port, which may be those of a relay. */
export function dialTargetOf(address: Multiaddr): string {
  const endpoint = endpointOf(address)
  return endpoint === undefined ? address.toString() : `${endpoint.ip} ${endpoint.port}`
}

/** Turns an IPv4 address that was written as IPv6, in either spelling, into plain IPv4. */
export function plainIp(ip: string): string {
  const [, dotted, high, low] = /^::ffff:(?:(\d+\.\d+\.\d+\.\d+)|([0-9a-f]{1,4}):([0-9a-f]{1,4}))$/i.exec(ip) ?? []
  return high === undefined || low === undefined ? (dotted ?? ip) : ipv4Of([parseInt(high, 16), parseInt(low, 16)])
}

function ipv4Of(groups: readonly number[]): string {
  return groups.flatMap(group => [group >> 8, group & 0xff]).join('.')
}

function groupsOf(ipv6: string): number[] {
  const [head = '', tail = ''] = ipv6.split('::')
  const [before, after] = [head, tail].map(part => (part === '' ? [] : part.split(':'))) as [string[], string[]]
  const left = 8 - before.length - after.length - (tail.includes('.') ? 1 : 0)
  return [...before, ...Array.from({ length: Math.max(0, left) }, () => '0'), ...after].map(it => parseInt(it, 16))
}

/** The IPv4 host behind an address of 6to4 or Teredo, else the address. Each can give itself any number of those. */
function beforeTunnel(ip: string): string {
  if (!/^200[12]:/.test(ip)) return ip
  const groups = groupsOf(ip)
  if (groups[0] === 0x2002) return ipv4Of(groups.slice(1, 3))
  return groups[1] === 0 ? ipv4Of(groups.slice(6).map(group => group ^ 0xffff)) : ip
}

/**
 * The name of a host for limits per host. A host on IPv6 gets at least a prefix of 64 bits, so all of its 2^64
 * addresses count as one. So do the 2^24 that any user of this machine can come from.
 */
export function hostNetwork(address: string): string {
  const ip = beforeTunnel(address)
  if (isIPv4(ip)) return ip.replace(/^127\..*/, '127.0.0.1')
  const prefix = groupsOf(ip).slice(0, 4)
  return `${prefix.map(group => group.toString(16)).join(':')}::/64`
}

/**
 * The site that a host network belongs to. On IPv6 one owner often has a prefix of 48 bits, and in it 65,536 networks
 * that could each be a host.
 */
export function siteOf(host: string): string {
  return host.replace(/:[^:]+::\/64$/, '::/48')
}

/**
 * The site at the other end of a connection, which tells strangers apart; undefined for one through a relay, and for
 * one from inside: behind a container engine or a proxy, all peers seem to have one private address.
 */
export const publicNetwork = remembering((address): string | undefined => {
  const ip = isRelayed(address) ? undefined : endpointOf(address)?.ip
  return ip === undefined || scopeOf(ip) !== 'public' ? undefined : siteOf(hostNetwork(ip))
})

/** Who is at the other end of a connection: its site where that is known, as keys cost nothing. */
export function hostOrPeer({ remoteAddr, remotePeer }: Connection): string {
  return publicNetwork(remoteAddr) ?? remotePeer.toString()
}

/** Remembers what `find` says of an address: whenever a peer comes, a node asks it of all that are connected. */
export function remembering<T>(find: (address: Multiaddr) => T): (address: Multiaddr) => T {
  const known = new WeakMap<Multiaddr, { readonly found: T }>()
  return address => {
    const before = known.get(address) ?? { found: find(address) }
    known.set(address, before)
    return before.found
  }
}

/**
 * The address of a peer of which `publicNetwork` knows nothing: many others may have it. A connection that was dialled
 * by a name has only that, and so have all through such a relay.
 */
export function sharedAddress(address: Multiaddr): string | undefined {
  if (publicNetwork(address) !== undefined) return undefined
  const ip = endpointOf(address)?.ip
  const name = address.getComponents()[0]?.value ?? ''
  return SHARED_ADDRESS + (ip === undefined ? name.toLowerCase() : siteOf(hostNetwork(ip)))
}

/** The address of a connection. For one that was dialled by a name, the IP address that has answered, if known. */
export function reachedAt(connection: Connection): Multiaddr {
  const { remoteAddr } = connection
  if (endpointOf(remoteAddr) !== undefined) return remoteAddr
  const socket = tcpSocketOf(connection)
  const [ip, port] = [socket?.remoteAddress?.split('%')[0], socket?.remotePort]
  return ip === undefined || port === undefined ? remoteAddr : multiaddr(multiaddrText({ ip, port }))
}

export const RELAYED_HOST = 'relayed'

/**
 * The host of a stranger that works for a coordinator. Nothing tells apart those who come through relays, so they are
 * one: else a single host could confirm its own results. So are those of which only a name is known. Undefined on this
 * machine, where people try several workers.
 */
export function workerHost(address: Multiaddr): string | undefined {
  if (address.getComponents()[0]?.name === 'unix' && !isRelayed(address)) return undefined
  const ip = endpointOf(address)?.ip
  if (ip === undefined || isRelayed(address)) return RELAYED_HOST
  return publicNetwork(address) ?? (scopeOf(ip) === 'loopback' ? undefined : ip)
}

export function multiaddrText({ ip, port }: DialAddress): string {
  return `/ip${isIPv4(ip) ? 4 : 6}/${ip}/tcp/${port}`
}

export function scopeOf(ip: string): Scope {
  if (ip === '::1' || ip.startsWith('127.')) return 'loopback'
  const host = beforeTunnel(ip)
  return isGlobalUnicast(host) && isPrivateIp(host) === false ? 'public' : 'private'
}

/** libp2p's list of private ranges lacks multicast, and all of IPv6 that belongs to no host. */
function isGlobalUnicast(ip: string): boolean {
  const [first = ''] = ip.split(/[.:]/)
  return isIPv4(ip) ? Number(first) < 224 : /^[23][0-9a-f]{3}$/i.test(first)
}

export function isRelayed(address: Multiaddr): boolean {
  return address.getComponents().some(({ name }) => name === 'p2p-circuit')
}

/** The id of the peer that an address leads to. */
export function peerOf(address: Multiaddr): string | undefined {
  return address.getComponents().findLast(component => component.name === 'p2p')?.value
}

/** The id of the relay that an address leads through. */
export function relayOf(address: Multiaddr): string | undefined {
  return /\/p2p\/([^/]+)\/p2p-circuit/.exec(address.toString())?.[1]
}

/** An address through a relay has the id of that, too. */
export function withPeer(address: Multiaddr, peer: string): Multiaddr {
  return address.getComponents().at(-1)?.name === 'p2p' ? address : address.encapsulate(`/p2p/${peer}`)
}

/** These addresses and those of the relays that they lead through, each once. */
export function withRelays(addresses: readonly Multiaddr[]): Multiaddr[] {
  const relays = addresses.flatMap(it => (relayOf(it) === undefined ? [] : it.decapsulate('/p2p-circuit')))
  return [...new Map([...addresses, ...relays].map(it => [String(it), it])).values()]
}

/** An address through a relay has two peer ids; this leaves room to spare. */
export const MAX_ADDRESS_CHARS = 300

/** Parses an address that a peer sent; undefined when it is invalid or longer than any honest one. */
export function parsedAddress(text: string): Multiaddr | undefined {
  if (text.length > MAX_ADDRESS_CHARS) return undefined
  try {
    return multiaddr(text)
  } catch {
    return undefined
  }
}

/** The addresses of configured peers. Throws NS_E_CONFIG naming the one that is not a multiaddr. */
export function parseAddresses(addresses: readonly string[]): Multiaddr[] {
  return addresses.map(address => {
    try {
      return multiaddr(address)
    } catch (error) {
      throw new NightshiftError(
        'NS_E_CONFIG',
        `${JSON.stringify(address)} is not an address of a peer: ${errorMessage(error)}`,
        {
          remedy: 'give addresses in the form /ip4/192.0.2.7/tcp/4001/p2p/12D3…, as the other node prints them',
          cause: error
        }
      )
    }
  })
}
