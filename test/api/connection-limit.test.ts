import { Server, Socket } from 'node:net'
import { expect, it } from 'vitest'
import { ConnectionLimit } from '../../src/api/connection-limit.ts'

it('one user gets half of the connections, also when all of them show the token in the same moment', () => {
  const server = new Server()
  const limit = new ConnectionLimit(server)
  const sockets = Array.from({ length: 500 }, (_, value) =>
    Object.defineProperty(new Socket(), 'remotePort', { value })
  )
  for (const socket of sockets) server.emit('connection', socket)
  for (const socket of sockets) limit.know(socket, 'eve')
  expect(sockets.filter(socket => !socket.destroyed)).toHaveLength(256)
})
