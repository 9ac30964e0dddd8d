import { join } from 'node:path'
import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { createNetworkKey } from '../../../src/network/network-key.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { startNode, tempDir, until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

it('connects a private network through a relay that lacks its key, and gives that relay nothing else', async () => {
  const networkKey = join(await tempDir(), 'network.key')
  await createNetworkKey(networkKey)
  const relay = await rawPeer({ serveRelay: true })
  const relays = relay.node.getMultiaddrs().map(String)
  const coordinator = await startNode({ networkKey, role: 'coordinator', listen: [], relays })
  await until(() => coordinator.transport.addresses().length > 0)
  const [address = ''] = coordinator.transport.addresses()
  const worker = await startNode({ networkKey, listen: [], peers: [address] })
  await until(() => worker.ups.length === 1 && coordinator.ups.length === 1)
  const ref = await coordinator.blobs.put(Buffer.from('private'))
  await worker.transport.fetch(coordinator.transport.self, ref, worker.blobs, new AbortController().signal)

  const toCoordinator = relay.node.getConnections().find(it => it.remotePeer.toString() === coordinator.transport.self)
  const readAsRelay = async (): Promise<Uint8Array> => {
    const stream = await (toCoordinator ?? expect.fail('the relay is not connected')).newStream(BLOB_PROTOCOL)
    const reader = new StreamReader(stream)
    stream.send(framed(BlobRequest.encode({ sha256: Buffer.from(ref.sha256, 'hex'), offset: 0, length: ref.size })))
    return await reader.readExactly(1)
  }
  expect(toCoordinator).toBeDefined()
  await expect(readAsRelay()).rejects.toThrow()
  await expect((await rawPeer()).node.dial(multiaddr(address))).rejects.toThrow()
  expect(coordinator.ups.map(({ peer }) => peer)).toEqual([worker.transport.self])
})
