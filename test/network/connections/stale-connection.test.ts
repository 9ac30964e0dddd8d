import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deadline } from '../../../src/util/deadline.ts'
import { startNode, type TestNode, until } from '../support/nodes.ts'

/** Starts a proxy to a node that forwards data but not the close. Returns its address. */
async function nonClosingProxy({ address }: TestNode): Promise<string> {
  const sockets: Socket[] = []
  const server = createServer(from => {
    const to = connect(Number(/\/tcp\/(\d+)/.exec(address)?.[1]), '127.0.0.1')
    for (const socket of [from, to]) sockets.push(socket.on('error', () => undefined))
    from.pipe(to, { end: false }).pipe(from)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return address.replace(/\/tcp\/\d+/, `/tcp/${(server.address() as AddressInfo).port}`)
}

// An on-path attacker needs no key to keep a connection open with an occasional byte.
it('fetches from a reconnected peer whose old connection never closed', async () => {
  const far = await startNode({ role: 'coordinator', profile: 'open' })
  const near = await startNode({ peers: [await nonClosingProxy(far)] })
  await until(() => far.ups.length === 1 && near.ups.length === 1)
  // Simulate a liveness timeout.
  near.transport.disconnect(far.transport.self, 'no sign of life')
  await until(() => far.ups.length === 2)
  expect(far.downs).toHaveLength(1)
  const ref = await near.blobs.put(Buffer.from('a result'))
  await vi.waitFor(async () => await far.transport.fetch(near.transport.self, ref, far.blobs, deadline(10_000)), {
    timeout: 30_000,
    interval: 500
  })
  expect(await far.blobs.has(ref.sha256)).toBe(true)
})
