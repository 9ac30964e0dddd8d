import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../src/model/limits.ts'
import { ConnectionPlaces } from '../../src/network/limits/connection-places.ts'
import { TOLD } from '../../src/network/libp2p/dial-queue.ts'
import { HostRates, type Share } from '../../src/network/limits/host-rates.ts'
import { framed } from '../../src/network/stream-io.ts'
import { deadline } from '../../src/util/deadline.ts'
import { carrier, FRAME, frameHead } from './support/carrier.ts'
import { hello, startNode, type TestNode, until } from './support/nodes.ts'
import { greet, rawPeer } from './support/raw-peer.ts'

/** Has the address of all peers here owe much, by greetings that count as forty each, and leaves. */
async function runUpDebt(node: TestNode): Promise<void> {
  const stranger = await rawPeer()
  const frame = stranger.frame([{ hello: hello() }, ...Array.from({ length: 38 }, () => ({ resume: { live: [] } }))])
  for (let i = 0; i < 10; i++) {
    const stream = await stranger.open(node)
    stream.send(framed(frame))
    await stranger.node.services.ping.ping(stranger.node.getConnections()[0]!.remotePeer)
    stream.abort(new Error('it does not wait'))
  }
  await stranger.node.stop()
}

describe('a stranger at the address of others, as all are behind a relay or a proxy,', () => {
  it('leaves them a debt of five minutes at most', () => {
    const rates = new HostRates({ perSecond: 3200, atOnce: 3200 })
    const address = multiaddr('/ip4/192.0.2.7/tcp/4001')
    const [share, now] = [rates.shareAt(address), performance.now()]
    share.take(1e9, now)
    share.end()
    const next = rates.shareAt(address)
    expect([next.take(0, now) > 0, next.take(0, now + 300_001)]).toEqual([true, 0])
  })

  it('leaves none to a peer that the node has dealings with', async () => {
    const known = await rawPeer()
    const a = await startNode({ role: 'coordinator', profile: 'open', isKnown: peer => peer === known.peerId })
    await runUpDebt(a)
    await greet(known, a)
    await until(() => a.ups.some(({ peer }) => peer === known.peerId), 3000)
  })

  it('does not keep a machine of the owner out by the work that it has caused', async () => {
    // time stands still, so the debt stays: a stranger does that by taking a little more than the rate
    const time = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    onTestFinished(() => time.mockRestore())
    const [own, stranger] = [await rawPeer(), await rawPeer()]
    const a = await startNode({ role: 'coordinator', profile: 'open', isNamed: peer => peer === own.peerId })
    await greet(stranger, a)
    await until(() => a.ups.length === 1)
    const SYN = 1
    carrier(stranger).handlePing = () => undefined
    carrier(stranger).maConn.send(Buffer.concat(Array.from({ length: 400 }, () => frameHead(0, 1, FRAME.ping, SYN))))
    await until(() => a.downs.length === 1)
    await greet(own, a)
    await until(() => a.ups.some(({ peer }) => peer === own.peerId))
  })

  it('does not keep content from a machine of the owner by the requests that it has made', async () => {
    let ownId = ''
    const a = await startNode({ role: 'coordinator', profile: 'open', isNamed: peer => peer === ownId })
    const [own, stranger] = [await startNode({ peers: [a.address] }), await startNode({ peers: [a.address] })]
    ownId = own.transport.self
    await until(() => own.ups.length === 1 && stranger.ups.length === 1)
    const ref = await a.blobs.put(new Uint8Array(2 * LIMITS.blobPieceBytes))
    const shares = vi.spyOn(HostRates.prototype, 'shareAt')
    onTestFinished(() => shares.mockRestore())
    await stranger.transport.fetch(a.transport.self, ref, stranger.blobs, deadline(5000))
    // a stranger runs that up by leaving its streams before it has to wait
    const share = shares.mock.results[0]?.value as Share
    share.take(1e9, performance.now())
    await stranger.transport.close()
    await until(() => a.downs.length === 1)
    await own.transport.fetch(a.transport.self, ref, own.blobs, deadline(5000))
  })

  it('does not have a newcomer taken for silent while it waits', async () => {
    const [a, newcomer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    await runUpDebt(a)
    const greeted = vi.spyOn(ConnectionPlaces.prototype, 'greeted')
    onTestFinished(() => greeted.mockRestore())
    await greet(newcomer, a)
    await until(() => greeted.mock.calls.some(([{ remotePeer }]) => remotePeer.equals(newcomer.node.peerId)), 3000)
  })
})

it('strangers do not use up the connections that a machine of the owner may open through a relay', async () => {
  const [relay, own, stranger] = [await rawPeer({ serveRelay: true }), await rawPeer(), await rawPeer()]
  const peers = relay.node.getMultiaddrs().map(String)
  const isNamed = (peer: string): boolean => peer === own.peerId
  const { transport } = await startNode({ role: 'coordinator', profile: 'open', listen: [], peers, isNamed })
  await until(() => transport.addresses().length > 0)
  const address = multiaddr(transport.addresses()[0])
  const time = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => time.mockRestore())
  // the stranger's own node must not hold it back
  const told: object = { priority: TOLD }
  for (let i = 0; i < 10; i++) await (await stranger.node.dial(address, told)).close()
  expect((await own.node.dial(address)).status).toBe('open')
})
