import { once } from 'node:events'
import { connect } from 'node:net'
import { multiaddr } from '@multiformats/multiaddr'
import { afterAll, it, onTestFinished, vi } from 'vitest'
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
