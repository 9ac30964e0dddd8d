import { isIPv4 } from '@chainsafe/is-ip'
import type { MultiaddrConnection, Upgrader } from '@libp2p/interface'
import { webSockets } from '@libp2p/websockets'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'

/** libp2p internals missing from its public types. */
interface WebSocketConnection extends MultiaddrConnection {
  readonly websocket: WebSocket
  sendReset: () => void
}

/** The stock transport resets with close code 1006, which browsers reject, so an aborted socket would stay open. */
export function browserWebSockets(): ReturnType<typeof webSockets> {
  return components => {
    const transport = webSockets()(components)
    const dial = transport.dial.bind(transport)
    transport.dial = async (address, options) => {
      const upgradeOutbound: Upgrader['upgradeOutbound'] = async (raw, how) => {
        const connection = raw as WebSocketConnection
        connection.sendReset = () => connection.websocket.close()
        return await options.upgrader.upgradeOutbound(connection, how)
      }
      return await dial(address, { ...options, upgrader: { ...options.upgrader, upgradeOutbound } })
    }
    return transport
  }
}

/** The address of the peer that serves a page. */
export function webSocketAddress({ protocol, hostname, port }: URL, peer: string): Multiaddr {
  const isSecure = protocol === 'https:'
  const host = hostname.startsWith('[')
    ? `/ip6/${hostname.slice(1, -1)}`
    : `/${isIPv4(hostname) ? 'ip4' : 'dns'}/${hostname}`
  return multiaddr(`${host}/tcp/${port || (isSecure ? 443 : 80)}/${isSecure ? 'wss' : 'ws'}/p2p/${peer}`)
}
