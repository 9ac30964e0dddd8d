import { once } from 'node:events'
import { connect } from 'node:net'
import { multiaddr } from '@multiformats/multiaddr'
import { afterAll, expect, it, onTestFinished, vi } from 'vitest'
import { bareNode } from '../support/bare-node.ts'
import { startNode, until } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

// Test files share a module cache, so keep the mocks out of it.
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

// Treat each loopback address as a separate host.
vi.mock('../../../src/network/addresses.ts', async original => {
  const addresses = await original<typeof import('../../../src/network/addresses.ts')>()
  return { ...addresses, hostNetwork: (ip: string) => ip }
})

// Other systems have only one loopback address.
it.runIf(process.platform === 'linux')('accepts a peer while 15 hosts stall their handshakes', async () => {
  const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
  const port = Number(multiaddr(a.address).getComponents()[1]?.value)
  const sockets = Array.from({ length: 150 }, (_, i) =>
    connect({ port, host: '127.0.0.1', localAddress: `127.0.0.${2 + (i % 15)}` }).on('error', () => undefined)
  )
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy()
  })
  await Promise.all(
    sockets.map(async socket => {
      await once(socket, 'connect')
    })
  )
  // Redial, as nodes do, if the kernel was too busy to accept the connection.
  await vi.waitFor(async () => await greet(peer, a), { timeout: 10_000 })
  await until(() => a.ups.length === 1)
})

it.runIf(process.platform === 'linux')(
  'accepts a peer while 100 hosts stall more handshakes than there are slots',
  async () => {
    const node = await bareNode()
    // Simulates hosts that replace each connection that times out.
    Object.assign((node as unknown as { components: { upgrader: object } }).components.upgrader, {
      inboundUpgradeTimeout: 600_000
    })
    await node.start()
    onTestFinished(async () => await node.stop())
    const port = Number(node.getMultiaddrs()[0]?.getComponents()[1]?.value)
    for (let i = 0; i < 1000; i++) {
      const socket = connect({ port, host: '127.0.0.1', localAddress: `127.0.0.${2 + (i % 100)}` })
      onTestFinished(() => void socket.destroy())
      await new Promise(resolve => socket.on('error', resolve).once('connect', resolve))
    }
    const peer = await rawPeer()
    expect((await peer.node.dial(node.getMultiaddrs())).status).toBe('open')
  }
)
