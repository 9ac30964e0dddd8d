import type { Socket } from 'node:net'
import type { Connection } from '@libp2p/interface'

/** Undefined for a relayed connection. libp2p has no public way to learn which IP address a DNS dial reached. */
export function tcpSocketOf(connection: Connection): Socket | undefined {
  return (connection as Connection & { readonly maConn: { readonly socket?: Socket } }).maConn.socket
}
