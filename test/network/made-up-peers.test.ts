import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { expect, it, vi } from 'vitest'
import { until } from './support/nodes.ts'
import { rawPeer } from './support/raw-peer.ts'

/** libp2p's class has these properties, its type does not. */
interface Internals {
  readonly routingTable: { readonly size: number }
  readonly rpc: { handleMessage: (from: unknown, question: { readonly key: Uint8Array }) => Promise<unknown> }
}

it('a node does not search the directory for a peer that it has no address of', async () => {
  const [{ node }, { node: honest }] = [await rawPeer({ dht: true }), await rawPeer({ dht: true })]
  await honest.services.dht?.setMode('server')
  const asked = vi.spyOn((honest.services.dht as unknown as Internals).rpc, 'handleMessage')
  await node.dial(honest.getMultiaddrs())
  await until(() => (node.services.dht as unknown as Internals).routingTable.size > 0)
  const madeUp = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))

  // as it does with each peer that an answer names
  await expect(node.services.ping.ping(madeUp)).rejects.toThrow('no valid addresses')
  expect(asked.mock.calls.filter(([, { key }]) => madeUp.equals(key))).toHaveLength(0)
})

it('a node keeps no address whose name of a host reads as further parts', async () => {
  const { node } = await rawPeer()
  const peer = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
  const DNS4 = 54
  const named = (name: string) => multiaddr(Uint8Array.of(DNS4, name.length, ...Buffer.from(name)))
  const good = multiaddr('/dns4/a/tcp/1')
  const multiaddrs = [good, named('a/tcp/99999'), named('a/p2p/x/p2p-circuit').encapsulate(`/p2p/${String(peer)}`)]
  const { addresses } = await node.peerStore.merge(peer, { multiaddrs })
  expect(addresses.map(it => String(it.multiaddr))).toEqual([String(good)])
})

it('a node reads no port from beyond the end of an address, which would spoil its answers in the directory', () => {
  const { bytes } = multiaddr('/ip4/192.0.2.1/tcp/4600')
  expect(String(multiaddr(bytes))).toBe('/ip4/192.0.2.1/tcp/4600')
  for (const cut of [1, 2]) expect(() => multiaddr(bytes.subarray(0, -cut))).toThrow('a part of an address has')
})
