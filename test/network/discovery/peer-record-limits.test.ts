import { RELAY_V2_HOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection } from '@libp2p/interface'
import type { Registrar } from '@libp2p/interface-internal'
import { type Datastore, Key } from 'interface-datastore'
import { describe, expect, it, vi } from 'vitest'
import { framed } from '../../../src/network/stream-io.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { field } from '../support/wire.ts'

/** Connects an untrusted peer to a node and pushes these protocols through identify. */
async function pushProtocols(
  protocols: readonly string[]
): Promise<{ a: RawPeer; stranger: RawPeer; connection: Connection }> {
  const [a, stranger] = [await rawPeer({ dht: true }), await rawPeer()]
  let heard = 0
  a.node.addEventListener('peer:identify', () => heard++)
  const connection = await stranger.node.dial(a.node.getMultiaddrs())
  await until(() => heard === 1)
  const stream = await connection.newStream('/ipfs/id/push/1.0.0')
  stream.send(framed(Buffer.concat(protocols.flatMap(name => field(3, Buffer.from(name))))))
  await stream.close()
  await until(() => heard === 2)
  return { a, stranger, connection }
}

describe('the record of an untrusted peer', () => {
  it('omits protocol names that are slow to sort', async () => {
    const { a, stranger } = await pushProtocols(['\u0f73'.repeat(2000), `/${'a'.repeat(1000)}`, '/plain/1.0.0'])
    expect((await a.node.peerStore.get(stranger.node.peerId)).protocols).toEqual(['/plain/1.0.0'])
  })

  it('is not rewritten for each new stream', async () => {
    const { a, stranger, connection } = await pushProtocols(['/plain/1.0.0'])
    // libp2p internals that its types omit.
    const { store } = a.node.peerStore as unknown as { readonly store: { merge: () => unknown } }
    const merge = vi.spyOn(store, 'merge')
    for (let i = 0; i < 5; i++) await stranger.node.services.ping.ping(connection.remotePeer)
    expect(merge).not.toHaveBeenCalled()
  })

  it('is not evicted until the peer disconnects', async () => {
    const { a, stranger } = await pushProtocols(['/plain/1.0.0'])
    const { datastore } = (a.node as unknown as { components: { datastore: Datastore } }).components
    const survivesFlood = async (): Promise<boolean> => {
      for (let i = 0; i < 5000; i++) await datastore.put(new Key(`/other/${i}`), new Uint8Array())
      return await a.node.peerStore.has(stranger.node.peerId)
    }
    expect(await survivesFlood()).toBe(true)
    await stranger.node.stop()
    await until(() => a.node.getConnections().length === 0)
    expect(await survivesFlood()).toBe(false)
  })

  it('leaks no relay discovery entry when the hop protocol is past the protocol limit', async () => {
    const { a, stranger } = await pushProtocols([...Array.from({ length: 64 }, (_, i) => `/${i}`), RELAY_V2_HOP_CODEC])
    await stranger.node.stop()
    await until(() => a.node.getConnections().length === 0)
    const { registrar } = (a.node as unknown as { components: { registrar: Registrar } }).components
    const [discovery] = registrar.getTopologies(RELAY_V2_HOP_CODEC)
    expect(discovery?.filter?.has(stranger.node.peerId)).toBe(discovery?.filter?.has(a.node.peerId))
  })
})
