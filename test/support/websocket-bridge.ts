import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { type ClientOptions, createWebSocketStream, WebSocket } from 'ws'

/** A loopback port whose connections travel through a WebSocket, so that a Node peer can stand where a tab would. */
export async function bridgeTo(link: string, options: ClientOptions = {}) {
  const sockets = new Set<Socket>()
  const server = createServer(socket => {
    const stream = createWebSocketStream(new WebSocket(link, { origin: new URL(link).origin, ...options }))
    sockets.add(socket)
    socket.pipe(stream).pipe(socket)
    socket.on('error', () => undefined).on('close', () => stream.destroy())
    stream.on('error', () => undefined).on('close', () => socket.destroy())
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    address: `/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}`,
    close: (): void => {
      server.close()
      for (const socket of sockets) socket.destroy()
    }
  }
}

/** The HTTP status of a WebSocket handshake. */
export async function upgradeStatus(link: string, options: ClientOptions): Promise<number | undefined> {
  const socket = new WebSocket(link, options)
  return await new Promise<number | undefined>(resolve => {
    socket.on('upgrade', ({ statusCode }) => resolve(statusCode))
    socket.on('unexpected-response', (_, { statusCode }) => resolve(statusCode))
    socket.on('error', () => resolve(undefined))
  }).finally(() => socket.terminate())
}
