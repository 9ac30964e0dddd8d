import type { Connection } from '@libp2p/interface'
import { expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import type { BlobStore } from '../../../src/model/services.ts'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { framed } from '../../../src/network/stream-io.ts'
import { READ_AHEAD } from '../../../src/network/limits/read-ahead.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { yamuxOf, yamuxHeader } from '../support/carrier.ts'
import { startNode, until } from '../support/nodes.ts'
import { greet, type RawPeer, rawPeer } from '../support/raw-peer.ts'

const KIB = 1024

function sendHalfFrame(peer: RawPeer, bytes: number): void {
  // Mute the muxer, whose output would count as the rest of the frame.
  Object.assign(yamuxOf(peer), { send: () => true })
  yamuxOf(peer).maConn.send(Buffer.concat([yamuxHeader(1001, 2 ** 22), Buffer.alloc(bytes)]))
}

async function sendRequests(peer: RawPeer, bytes: number): Promise<void> {
  const request = framed(BlobRequest.encode({ sha256: new Uint8Array(32).fill(1), offset: 0, length: 1 })).subarray()
  const [connection] = peer.node.getConnections() as [Connection]
  const streams = await Promise.all([1, 2, 3, 4].map(async () => await connection.newStream(BLOB_PROTOCOL)))
  for (const stream of streams) stream.send(Buffer.alloc(bytes / streams.length, request))
}

it.each<[string, (peer: RawPeer, bytes: number) => Promise<void> | void]>([
  ['a frame that never ends', sendHalfFrame],
  ['pending requests', sendRequests]
])('disconnects the heaviest untrusted peer when the unread budget is exceeded: %s', async (_, send) => {
  const limit = vi.spyOn(LIMITS as { unreadBytes: number }, 'unreadBytes', 'get').mockReturnValue(700 * KIB)
  onTestFinished(() => limit.mockRestore())
  const [modest, greedy, allowlisted] = [await rawPeer(), await rawPeer(), await rawPeer()]
  const a = await startNode({
    role: 'coordinator',
    profile: 'open',
    isAllowlisted: peer => peer === allowlisted.peerId,
    authorize: async () => await new Promise<boolean>(() => undefined)
  })
  for (const peer of [modest, greedy, allowlisted]) await greet(peer, a)
  await until(() => a.ups.length === 3)
  await send(modest, 200 * KIB)
  await send(allowlisted, 800 * KIB)
  await send(greedy, 600 * KIB)
  await until(() => a.downs.length > 0, 9000)
  expect(a.downs.map(({ peer }) => peer)).toEqual([greedy.peerId])
})

it('counts read-ahead beyond a reduced share against the unread budget', async () => {
  const limit = vi.spyOn(LIMITS as { unreadBytes: number }, 'unreadBytes', 'get').mockReturnValue(700 * KIB)
  onTestFinished(() => limit.mockRestore())
  const worker = await startNode({ profile: 'open' })
  const untrusted = await startNode({ role: 'coordinator', peers: [worker.address] })
  await until(() => worker.ups.length === 1)
  const ref = await untrusted.blobs.put(new Uint8Array(8192 * KIB))
  const put: BlobStore['put'] = async data => {
    await (data as AsyncIterable<Uint8Array>)[Symbol.asyncIterator]().next()
    await until(() => worker.transport.traffic() > 4096 * KIB)
    const share = vi.spyOn(READ_AHEAD as { max: number }, 'max', 'get').mockReturnValue(READ_AHEAD.min)
    onTestFinished(() => share.mockRestore())
    await until(() => worker.downs.length > 0, 9000)
    return ref
  }
  await worker.transport.fetch(untrusted.transport.self, ref, { ...worker.blobs, put }, new AbortController().signal)
  expect(worker.downs).toHaveLength(1)
})

// A coordinator offers its addresses at untrusted relays as join addresses.
it('applies the unread budget to the relay in a configured address', async () => {
  const limit = vi.spyOn(LIMITS as { unreadBytes: number }, 'unreadBytes', 'get').mockReturnValue(500 * KIB)
  onTestFinished(() => limit.mockRestore())
  const [relay, far] = [await rawPeer(), await rawPeer()]
  const away = `/ip4/127.0.0.1/tcp/1/p2p/${relay.peerId}/p2p-circuit/p2p/${far.peerId}`
  const a = await startNode({ role: 'coordinator', profile: 'open', peers: [away] })
  await greet(relay, a)
  await until(() => a.ups.length === 1)
  sendHalfFrame(relay, 600 * KIB)
  await until(() => a.downs.length > 0, 9000)
})
