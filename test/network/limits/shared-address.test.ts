import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { ConnectionSlots } from '../../../src/network/limits/connection-slots.ts'
import { CONFIGURED_DIAL_PRIORITY } from '../../../src/network/libp2p/dial-queue.ts'
import { HostRates, type Share } from '../../../src/network/limits/host-rates.ts'
import { framed } from '../../../src/network/stream-io.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { yamuxOf, FRAME, yamuxHeader } from '../support/carrier.ts'
import { hello, startNode, type TestNode, until } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

/** Runs up rate-limit debt for the shared address with expensive resume messages, then disconnects. */
async function runUpDebt(node: TestNode): Promise<void> {
  const untrusted = await rawPeer()
  const frame = untrusted.frame([{ hello: hello() }, ...Array.from({ length: 38 }, () => ({ resume: { live: [] } }))])
  for (let i = 0; i < 10; i++) {
    const stream = await untrusted.open(node)
    stream.send(framed(frame))
    await untrusted.node.services.ping.ping(untrusted.node.getConnections()[0]!.remotePeer)
    stream.abort(new Error('it does not wait'))
  }
  await untrusted.node.stop()
}

describe('an attacker that shares a relay or proxy address', () => {
  it('leaves at most five minutes of rate-limit debt', () => {
    const rates = new HostRates({ perSecond: 3200, burst: 3200 })
    const address = multiaddr('/ip4/192.0.2.7/tcp/4001')
    const [share, now] = [rates.shareAt(address), performance.now()]
    share.take(1e9, now)
    share.end()
    const next = rates.shareAt(address)
    expect([next.take(0, now) > 0, next.take(0, now + 300_001)]).toEqual([true, 0])
  })

  it('leaves no debt to a known peer', async () => {
    const known = await rawPeer()
    const a = await startNode({ role: 'coordinator', profile: 'open', isKnown: peer => peer === known.peerId })
    await runUpDebt(a)
    await greet(known, a)
    await until(() => a.ups.some(({ peer }) => peer === known.peerId))
  })

  it('cannot lock out an own worker by exhausting the CPU budget', async () => {
    // Freeze the clock to keep the debt, as an attacker would by staying just above the rate.
    const time = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    onTestFinished(() => time.mockRestore())
    const [own, untrusted] = [await rawPeer(), await rawPeer()]
    const a = await startNode({ role: 'coordinator', profile: 'open', isAllowlisted: peer => peer === own.peerId })
    await greet(untrusted, a)
    await until(() => a.ups.length === 1)
    const SYN = 1
    yamuxOf(untrusted).handlePing = () => undefined
    yamuxOf(untrusted).maConn.send(Buffer.concat(Array.from({ length: 400 }, () => yamuxHeader(0, 1, FRAME.ping, SYN))))
    await until(() => a.downs.length === 1)
    await greet(own, a)
    await until(() => a.ups.some(({ peer }) => peer === own.peerId))
  })

  it('cannot block the blob requests of an own worker', async () => {
    let ownId = ''
    const a = await startNode({ role: 'coordinator', profile: 'open', isAllowlisted: peer => peer === ownId })
    const [own, untrusted] = [await startNode({ peers: [a.address] }), await startNode({ peers: [a.address] })]
    ownId = own.transport.self
    await until(() => own.ups.length === 1 && untrusted.ups.length === 1)
    const ref = await a.blobs.put(new Uint8Array(2 * LIMITS.blobPieceBytes))
    const shares = vi.spyOn(HostRates.prototype, 'shareAt')
    onTestFinished(() => shares.mockRestore())
    await untrusted.transport.fetch(a.transport.self, ref, untrusted.blobs, deadline(60_000))
    // An attacker runs up this debt by closing streams before they are throttled.
    const share = shares.mock.results[0]?.value as Share
    share.take(1e9, performance.now())
    await untrusted.transport.close()
    await until(() => a.downs.length === 1)
    await own.transport.fetch(a.transport.self, ref, own.blobs, deadline(60_000))
  })

  it('cannot make a throttled new peer appear idle', async () => {
    const [a, newcomer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    await runUpDebt(a)
    const greeted = vi.spyOn(ConnectionSlots.prototype, 'greeted')
    onTestFinished(() => greeted.mockRestore())
    await greet(newcomer, a)
    await until(() => greeted.mock.calls.some(([{ remotePeer }]) => remotePeer.equals(newcomer.node.peerId)))
  })
})

it('untrusted peers cannot exhaust the relayed connection rate of an own worker', async () => {
  const [relay, own, untrusted] = [await rawPeer({ serveRelay: true }), await rawPeer(), await rawPeer()]
  const peers = relay.node.getMultiaddrs().map(String)
  const isAllowlisted = (peer: string): boolean => peer === own.peerId
  const { transport } = await startNode({ role: 'coordinator', profile: 'open', listen: [], peers, isAllowlisted })
  await until(() => transport.addresses().length > 0)
  const address = multiaddr(transport.addresses()[0])
  const time = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => time.mockRestore())
  // Bypass the attacker's own outbound rate limit.
  const told: object = { priority: CONFIGURED_DIAL_PRIORITY }
  for (let i = 0; i < 10; i++) await (await untrusted.node.dial(address, told)).close()
  expect((await own.node.dial(address)).status).toBe('open')
})
