import type { Socket } from 'node:net'
import type { Connection, Libp2p } from '@libp2p/interface'
import { hostAt } from './limits/host-rates.ts'
import { StreamSocket } from './stream-socket.ts'

/** Each stream carries one HTTP/1.1 connection to the coordinator's API. */
export const API_PROTOCOL = '/nightshift/api/1.0.0'
/** Per connection, and below the multiplexer's limit for all protocols. */
export const MAX_API_STREAMS = 128

/** The coordinator's side of the API protocol. */
export interface ApiHandler {
  /** whether streams are accepted now */
  readonly isOpen: () => boolean
  readonly accept: (socket: Socket) => void
}

/** @param onUsed called for the connection of each accepted stream; a client sends no Hello */
export async function serveApi(node: Libp2p, api: ApiHandler, onUsed: (connection: Connection) => void): Promise<void> {
  await node.handle(
    API_PROTOCOL,
    (stream, connection) => {
      if (!api.isOpen()) return stream.abort(new Error('this coordinator serves no API to peers'))
      onUsed(connection)
      api.accept(new StreamSocket(stream, hostAt(connection.remoteAddr)))
    },
    { maxInboundStreams: MAX_API_STREAMS, runOnLimitedConnection: true }
  )
}

export async function openApiSocket(connection: Connection, signal: AbortSignal): Promise<Socket> {
  const options = { signal, maxOutboundStreams: MAX_API_STREAMS, runOnLimitedConnection: true }
  return new StreamSocket(await connection.newStream(API_PROTOCOL, options), hostAt(connection.remoteAddr))
}
