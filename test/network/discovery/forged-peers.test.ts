import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { expect, it, vi } from 'vitest'
import { until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

/** libp2p internals that its types omit. */
interface Internals {
  readonly routingTable: { readonly size: number }
  readonly rpc: { handleMessage: (from: unknown, question: { readonly key: Uint8Array }) => Promise<unknown> }
}

it('does not search the DHT for a peer without addresses', async () => {
  const [{ node }, { node: honest }] = [await rawPeer({ dht: true }), await rawPeer({ dht: true })]
  await honest.services.dht?.setMode('server')
  const asked = vi.spyOn((honest.services.dht as unknown as Internals).rpc, 'handleMessage')
  await node.dial(honest.getMultiaddrs())
  await until(() => (node.services.dht as unknown as Internals).routingTable.size > 0)
  const madeUp = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))

  // The DHT pings every peer that a response lists.
  await expect(node.services.ping.ping(madeUp)).rejects.toThrow('no valid addresses')
  expect(asked.mock.calls.filter(([, { key }]) => madeUp.equals(key))).toHaveLength(0)
})

it('drops an address whose hostname injects further components', async () => {
  const { node } = await rawPeer()
  const peer = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
  const DNS4 = 54
  const named = (name: string) => multiaddr(Uint8Array.of(DNS4, name.length, ...Buffer.from(name)))
  const good = multiaddr('/dns4/a/tcp/1')
  const multiaddrs = [good, named('a/tcp/99999'), named('a/p2p/x/p2p-circuit').encapsulate(`/p2p/${String(peer)}`)]
  const { addresses } = await node.peerStore.merge(peer, { multiaddrs })
  expect(addresses.map(it => String(it.multiaddr))).toEqual([String(good)])
})

it('rejects an address with a truncated port, which would corrupt DHT responses', () => {
  const { bytes } = multiaddr('/ip4/192.0.2.1/tcp/4600')
  expect(String(multiaddr(bytes))).toBe('/ip4/192.0.2.1/tcp/4600')
  for (const cut of [1, 2]) expect(() => multiaddr(bytes.subarray(0, -cut))).toThrow('a part of an address has')
})
