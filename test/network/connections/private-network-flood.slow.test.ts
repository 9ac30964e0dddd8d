import { randomBytes } from 'node:crypto'
import { connect } from 'node:net'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { createNetworkKey } from '../../../src/network/network-key.ts'
import { startNode, tempDir, until } from '../support/nodes.ts'

// libp2p's cipher leaks memory per connection and runs out after 5,120.
it('a private network accepts its nodes after thousands of failed handshakes', async () => {
  const networkKey = join(await tempDir(), 'network.key')
  await createNetworkKey(networkKey)
  const inside = await startNode({ networkKey, role: 'coordinator' })
  const knock = async (): Promise<void> =>
    await new Promise(resolve => {
      const socket = connect(Number(/tcp\/(\d+)/.exec(inside.address)?.[1]), '127.0.0.1')
      socket.on('error', () => undefined).on('close', () => resolve())
      socket.on('data', () => socket.bytesRead >= 48 && socket.resetAndDestroy()).write(randomBytes(48))
    })
  for (let round = 0; round < 53; round++) await Promise.all(Array.from({ length: 100 }, knock))
  const worker = await startNode({ networkKey, peers: [inside.address] })
  await until(() => worker.ups.length > 0)
  expect(worker.ups[0]?.peer).toBe(inside.transport.self)
})
