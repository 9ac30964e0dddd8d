import { isIPv4 } from '@chainsafe/is-ip'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'

/** The address of the peer that serves a page. */
export function webSocketAddress({ protocol, hostname, port }: URL, peer: string): Multiaddr {
  const isSecure = protocol === 'https:'
  const host = hostname.startsWith('[')
    ? `/ip6/${hostname.slice(1, -1)}`
    : `/${isIPv4(hostname) ? 'ip4' : 'dns'}/${hostname}`
  return multiaddr(`${host}/tcp/${port || (isSecure ? 443 : 80)}/${isSecure ? 'wss' : 'ws'}/p2p/${peer}`)
}
