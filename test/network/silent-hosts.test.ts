import { once } from 'node:events'
import { connect } from 'node:net'
import { multiaddr } from '@multiformats/multiaddr'
import { afterAll, expect, it, onTestFinished, vi } from 'vitest'
import { bareNode } from './support/bare-node.ts'
import { startNode, until } from './support/nodes.ts'
import { greet, rawPeer } from './support/raw-peer.ts'

// test files share the modules that they load, and these are for this one alone
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

// each address of this machine stands for a host here
vi.mock('../../src/network/addresses.ts', async original => {
  const addresses = await original<typeof import('../../src/network/addresses.ts')>()
  return { ...addresses, hostNetwork: (ip: string) => ip }
})

// other systems have one address of their own only
it.runIf(process.platform === 'linux')('some hosts whose connections say nothing keep no other out', async () => {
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
  // as nodes do, it dials again where the system was too busy to take its connection
  await vi.waitFor(async () => await greet(peer, a), { timeout: 10_000 })
  await until(() => a.ups.length === 1)
})

it.runIf(process.platform === 'linux')('nor do a hundred, with more connections than there are places', async () => {
  const node = await bareNode()
  // as if the hosts opened a new one for each that the node gives up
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
})
