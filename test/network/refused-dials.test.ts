import { connect } from 'node:net'
import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { MessageStream, Upgrader } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { createLibp2p } from 'libp2p'
import { expect, it, onTestFinished, vi } from 'vitest'
import { endpointOf } from '../../src/network/addresses.ts'
import { HostRates } from '../../src/network/host-rates.ts'
import { createNode } from '../../src/network/node.ts'
import { encryption } from '../../src/network/openings.ts'
import { Traffic } from '../../src/network/traffic.ts'
import { FRAME, frameHead } from './support/carrier.ts'
import { until } from './support/nodes.ts'
import { rawPeer } from './support/raw-peer.ts'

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

it('a host that is over its share cannot have dozens of streams opened with each new connection', async () => {
  const SYN = 1
  const a = await rawPeer()
  const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take: () => 60_000, end: () => undefined })
  onTestFinished(() => shares.mockRestore())
  const factory = yamux({ enableKeepAlive: false })()
  const create = factory.createStreamMuxer.bind(factory)
  const lines: MessageStream[] = []
  factory.createStreamMuxer = line => {
    lines.push(line)
    // all that it says is written by hand
    return Object.assign(create(line), { send: () => true })
  }
  const stranger = await createLibp2p({ transports: [tcp()], ...encryption(), streamMuxers: [() => factory] })
  onTestFinished(async () => await stranger.stop())
  await stranger.dial(a.node.getMultiaddrs())
  await until(() => a.node.getConnections().length === 1)
  lines[0]?.send(Buffer.concat(Array.from({ length: 40 }, (_, i) => frameHead(1001 + 2 * i, 0, FRAME.window, SYN))))
  await until(() => a.node.getConnections().length === 0, 3000)
})
