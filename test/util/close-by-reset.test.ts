import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { closeByReset } from '../../src/util/http/close-by-reset.ts'

it('does not throw when data arrives on a destroyed socket that is still closing', async () => {
  const server = createServer({ pauseOnConnect: true })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1').on('error', () => undefined)
  onTestFinished(() => void client.destroy())
  const [socket] = (await once(server, 'connection')) as [Socket]
  const stray = vi.fn<(error: Error) => void>()
  process.on('uncaughtException', stray)
  onTestFinished(() => void process.off('uncaughtException', stray))
  closeByReset(socket)
  // More than one read's worth, so a second read follows immediately.
  await new Promise(resolve => client.write(Buffer.alloc(80 * 1024), resolve))
  socket.once('data', () => process.nextTick((ending: Socket) => ending.destroy(), socket.end())).resume()
  await once(socket, 'close')
  expect(stray).not.toHaveBeenCalled()
})
