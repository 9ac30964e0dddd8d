import { connect } from 'node:net'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { Upgrader } from '@libp2p/interface'
import { expect, it, onTestFinished, vi } from 'vitest'
import { endpointOf } from '../../src/network/addresses.ts'
import { createNode } from '../../src/network/node.ts'
import { Traffic } from '../../src/network/traffic.ts'

it('a host that dials too often is refused before libp2p spends time on it', async () => {
  const node = await createNode({
    privateKey: await generateKeyPair('Ed25519'),
    listen: ['/ip4/127.0.0.1/tcp/0'],
    announce: [],
    profile: 'open',
    bans: { isBanned: () => false },
    traffic: new Traffic()
  })
  await node.start()
  onTestFinished(async () => await node.stop())
  // no time passes for the rates
  const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => clock.mockRestore())
  const { upgrader } = (node as unknown as { components: { upgrader: Upgrader } }).components
  const upgrade = vi.spyOn(upgrader, 'upgradeInbound')
  const { port } = endpointOf(node.getMultiaddrs()[0]!)!
  for (let i = 0; i < 40; i++) {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined)
    await new Promise(resolve => socket.end().resume().once('close', resolve))
  }
  expect(upgrade).toHaveBeenCalledTimes(10)
})
