import { isIPv4, isIPv6 } from '@chainsafe/is-ip'
import type { Connection } from '@libp2p/interface'
import { isPrivateIp } from '@libp2p/utils'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { SHARED_ADDRESS } from '../protocol/transport.ts'
import { tcpSocketOf } from './libp2p/socket.ts'
import { orUndefined } from '../util/fallible.ts'

/** An IP address and TCP port that a node can be dialled at. */
export interface DialAddress {
  readonly ip: string
  readonly port: number
}

type Scope = 'loopback' | 'private' | 'public'

/** The endpoint of an `/ip4|ip6/…/tcp/…` address; undefined for DNS names, other transports and port 0. */
export function endpointOf(address: Multiaddr): DialAddress | undefined {
  const [first, second] = address.getComponents()
  if (first === undefined || second?.name !== 'tcp' || (first.name !== 'ip4' && first.name !== 'ip6')) return undefined
  const ip = first.value ?? ''
  const port = Number(second.value)
  if ((first.name === 'ip4' ? !isIPv4(ip) : !isIPv6(ip)) || !Number.isInteger(port) || port < 1) return undefined
  return { ip: plainIp(ip), port }
}

/** The host and port actually dialled, which may be a relay's. */
export function dialTargetOf(address: Multiaddr): string {
  const endpoint = endpointOf(address)
  return endpoint === undefined ? address.toString() : `${endpoint.ip} ${endpoint.port}`
}

/** Converts an IPv4-mapped IPv6 address, dotted or hex, to IPv4. */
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

/** Maps a 6to4 or Teredo address to its IPv4 host, which can create any number of them. Others are unchanged. */
function unwrapTunnel(ip: string): string {
  if (!/^200[12]:/.test(ip)) return ip
  const groups = groupsOf(ip)
  if (groups[0] === 0x2002) return ipv4Of(groups.slice(1, 3))
  return groups[1] === 0 ? ipv4Of(groups.slice(6).map(group => group ^ 0xffff)) : ip
}

/**
 * The key for per-host limits. An IPv6 host controls at least a /64, and any local user all of 127.0.0.0/8, so each
 * counts as one host.
 */
export function hostNetwork(address: string): string {
  const ip = unwrapTunnel(address)
  if (isIPv4(ip)) return ip.replace(/^127\..*/, '127.0.0.1')
  const prefix = groupsOf(ip).slice(0, 4)
  return `${prefix.map(group => group.toString(16)).join(':')}::/64`
}

/** Widens an IPv6 /64 to its /48, since one owner often controls all 65,536 subnets. */
export function widenIpv6Prefix(host: string): string {
  return host.replace(/:[^:]+::\/64$/, '::/48')
}

/**
 * The public IPv4 address or IPv6 /48 that distinguishes untrusted peers. Undefined for relayed and private addresses:
 * behind a container engine or proxy, all peers appear to share one.
 */
export const publicNetwork = memoizeByAddress((address): string | undefined => {
  const ip = isRelayed(address) ? undefined : endpointOf(address)?.ip
  return ip === undefined || scopeOf(ip) !== 'public' ? undefined : widenIpv6Prefix(hostNetwork(ip))
})

/** Identifies the remote by network where possible, because peer ids are free (Sybil attack). */
export function hostOrPeer({ remoteAddr, remotePeer }: Connection): string {
  return publicNetwork(remoteAddr) ?? remotePeer.toString()
}

/** Memoizes `find`. Each new connection triggers a lookup for all existing ones. */
export function memoizeByAddress<T>(find: (address: Multiaddr) => T): (address: Multiaddr) => T {
  const known = new WeakMap<Multiaddr, { readonly found: T }>()
  return address => {
    const before = known.get(address) ?? { found: find(address) }
    known.set(address, before)
    return before.found
  }
}

/**
 * The key for an address that has no `publicNetwork` and may be shared by many peers. Uses the DNS name if the peer or
 * its relay was dialled by name.
 */
export function sharedAddress(address: Multiaddr): string | undefined {
  if (publicNetwork(address) !== undefined) return undefined
  const ip = endpointOf(address)?.ip
  const name = address.getComponents()[0]?.value ?? ''
  return SHARED_ADDRESS + (ip === undefined ? name.toLowerCase() : widenIpv6Prefix(hostNetwork(ip)))
}

/** The remote address of a connection, with a DNS name replaced by the socket's IP address if known. */
export function resolvedRemoteAddress(connection: Connection): Multiaddr {
  const { remoteAddr } = connection
  if (endpointOf(remoteAddr) !== undefined) return remoteAddr
  const socket = tcpSocketOf(connection)
  const [ip, port] = [socket?.remoteAddress?.split('%')[0], socket?.remotePort]
  return ip === undefined || port === undefined ? remoteAddr : multiaddr(multiaddrText({ ip, port }))
}

export const RELAYED_HOST = 'relayed'

/**
 * The host identity of an untrusted worker. Relayed and DNS-only workers are indistinguishable and count as one host,
 * or a single host could verify its own results. Undefined for local workers, so that users can try out several.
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
  const host = unwrapTunnel(ip)
  return isGlobalUnicast(host) && isPrivateIp(host) === false ? 'public' : 'private'
}

/** libp2p's private ranges omit multicast and IPv6 outside 2000::/3. */
function isGlobalUnicast(ip: string): boolean {
  const [first = ''] = ip.split(/[.:]/)
  return isIPv4(ip) ? Number(first) < 224 : /^[23][0-9a-f]{3}$/i.test(first)
}

export function isRelayed(address: Multiaddr): boolean {
  return address.getComponents().some(({ name }) => name === 'p2p-circuit')
}

export function peerOf(address: Multiaddr): string | undefined {
  return address.getComponents().findLast(component => component.name === 'p2p')?.value
}

export function relayOf(address: Multiaddr): string | undefined {
  return /\/p2p\/([^/]+)\/p2p-circuit/.exec(address.toString())?.[1]
}

/** Appends the peer id if missing. Checks only the last component, since a relay's id may come earlier. */
export function withPeer(address: Multiaddr, peer: string): Multiaddr {
  return address.getComponents().at(-1)?.name === 'p2p' ? address : address.encapsulate(`/p2p/${peer}`)
}

/** The addresses plus those of their relays, deduplicated. */
export function withRelays(addresses: readonly Multiaddr[]): Multiaddr[] {
  const relays = addresses.flatMap(it => (relayOf(it) === undefined ? [] : it.decapsulate('/p2p-circuit')))
  return uniqueAddresses([...addresses, ...relays])
}

export function uniqueAddresses(addresses: readonly Multiaddr[]): Multiaddr[] {
  return [...new Map(addresses.map(it => [String(it), it])).values()]
}

/** Ample for a circuit address with two peer ids. */
export const MAX_ADDRESS_CHARS = 300

/** Parses an untrusted address; undefined if invalid or too long. */
export function parsedAddress(text: string): Multiaddr | undefined {
  return text.length > MAX_ADDRESS_CHARS ? undefined : orUndefined(() => multiaddr(text))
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
