import type { Socket } from 'node:net'
import type { Connection, MultiaddrConnection } from '@libp2p/interface'

/** The byte stream below a connection's encryption: a socket's, or a relayed link. */
export function rawConnectionOf(connection: Connection): MultiaddrConnection {
  return (connection as Connection & { readonly maConn: MultiaddrConnection }).maConn
}

/** Undefined for a relayed connection. libp2p has no public way to learn which IP address a DNS dial reached. */
export function tcpSocketOf(connection: Connection): Socket | undefined {
  return (rawConnectionOf(connection) as MultiaddrConnection & { readonly socket?: Socket }).socket
}
