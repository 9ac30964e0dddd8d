import { once } from 'node:events'
import { createServer } from 'node:net'
import { expect, it } from 'vitest'
import { savePort, findStablePort, listenOnStablePort } from '../../src/node/listen-port.ts'
import { folder } from '../support/folder.ts'

it('the peer port persists, and moves permanently if it is taken', async () => {
  const dir = await folder()
  const first = await findStablePort(dir)
  await savePort(dir, first)
  const other = createServer().listen(first.port, '0.0.0.0')
  await once(other, 'listening')
  const second = await findStablePort(dir)
  expect(second).toMatchObject({ taken: first.port })
  expect(second.port).not.toBe(first.port)
  await savePort(dir, second)
  other.close()
  await once(other, 'close')
  expect(await findStablePort(dir)).toEqual({ port: second.port })
})

it('the API port persists, and moves permanently if it is taken', async () => {
  const dir = await folder()
  const listen = async (port: number) => {
    const server = createServer().listen(port, '127.0.0.1')
    await once(server, 'listening')
    return { port, server }
  }
  const first = await listenOnStablePort(dir, listen)
  const second = await listenOnStablePort(dir, listen)
  expect(second.taken).toBe(first.listening.port)
  for (const { listening } of [first, second]) {
    listening.server.close()
    await once(listening.server, 'close')
  }
  const third = await listenOnStablePort(dir, listen)
  expect(third).toMatchObject({ listening: { port: second.listening.port } })
  expect(third.taken).toBeUndefined()
  third.listening.server.close()
})
