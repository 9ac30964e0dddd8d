import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect, Server, Socket } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { ConnectionLimit } from '../../../src/api/connection-limit.ts'
import { createServer } from '../../../src/api/server.ts'
import { createLogger } from '../../../src/util/logger.ts'

it('limits a user to half of the connections, even if all authenticate at once', () => {
  const server = new Server()
  const limit = new ConnectionLimit(server)
  const sockets = Array.from({ length: 500 }, (_, value) =>
    Object.defineProperty(new Socket(), 'remotePort', { value })
  )
  for (const socket of sockets) server.emit('connection', socket)
  for (const socket of sockets) limit.attribute(socket, 'eve')
  expect(sockets.filter(socket => !socket.destroyed)).toHaveLength(256)
})

it.each([2, 20])('keeps a fair share for another user when %i users take all connections', count => {
  const server = new Server()
  const limit = new ConnectionLimit(server)
  let value = 0
  const open = (who: string): Socket => {
    const socket = Object.defineProperty(new Socket(), 'remotePort', { value: value++ })
    const destroy = socket.destroy.bind(socket)
    socket.destroy = () => {
      socket.emit('close')
      return destroy()
    }
    server.emit('connection', socket)
    limit.attribute(socket, who)
    return socket
  }
  const takeAll = (): void => {
    for (let n = 0; n < 600; n++) open(`eve${n % count}`)
  }
  takeAll()
  const ofAna = Array.from({ length: 20 }, () => open('ana'))
  takeAll()
  expect(ofAna.filter(socket => socket.destroyed)).toHaveLength(0)
})

it('evicts proxy connections that an anonymous client reuses after a user', async () => {
  const server = createServer('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  server.addHook('onRequest', async request => void Object.assign(request, { user: { id: request.headers.from } }))
  server.get('/', async () => 'for users')
  server.get('/open', { config: { isPublic: true } }, async (_, { raw }) => {
    raw.write('it takes long')
    await once(raw, 'close')
  })
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  const ask = async (socket: Socket, path: string, who = ''): Promise<string> => {
    socket.write(`GET ${path} HTTP/1.1\r\nHost: localhost\r\nFrom: ${who}\r\n\r\n`)
    return String(await new Promise(resolve => socket.once('data', resolve).once('close', resolve)))
  }
  const open = (): Socket => connect(Number(port), '127.0.0.1').on('error', () => undefined)
  for (let n = 0; n < 512; n++) {
    const socket = open()
    await ask(socket, '/', n % 2 === 0 ? 'ana' : 'bob')
    await ask(socket, '/open')
  }
  expect(await ask(open(), '/', 'ana')).toContain('for users')
})

it.runIf(process.platform === 'linux')(
  'reserves most file descriptors under a low ulimit, since the database needs them',
  () => {
    const program = `
      import { Server, Socket } from 'node:net'
      import { ConnectionLimit } from '${new URL('../../../src/api/connection-limit.ts', import.meta.url).href}'
      const server = new Server()
      new ConnectionLimit(server)
      const sockets = Array.from({ length: 600 }, () => new Socket())
      for (const socket of sockets) server.emit('connection', socket)
      process.stdout.write(String(sockets.filter(socket => !socket.destroyed).length))`
    const line = 'ulimit -n 1024; exec "$0" --input-type=module -e "$1"'
    expect(execFileSync('sh', ['-c', line, process.execPath, program], { encoding: 'utf8' })).toBe('128')
  }
)
