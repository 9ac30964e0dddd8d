import { generateKeyPair } from '@libp2p/crypto/keys'
import type { PeerId, PeerInfo } from '@libp2p/interface'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import type { CID } from 'multiformats/cid'
import { expect, it } from 'vitest'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { rawPeer } from '../support/raw-peer.ts'

/** libp2p internals that its types omit. */
interface Internals {
  readonly providers: { addProvider: (cid: CID, provider: PeerId) => Promise<void> }
  readonly network: {
    sendRequest: (to: PeerId, question: object, options: object) => AsyncIterable<{ providers?: PeerInfo[] }>
  }
}

it('keeps a DHT response within the size limit when providers have long addresses', async () => {
  const policy = new DialPolicy(false)
  const [{ node: server }, { node: worker }] = [
    await rawPeer({ dht: true, policy }),
    await rawPeer({ dht: true, policy })
  ]
  await server.services.dht?.setMode('server')
  const key = server.peerId.toCID()
  const provide = async (...lists: readonly string[][]): Promise<void> => {
    const peer = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
    for (const list of lists) await server.peerStore.merge(peer, { multiaddrs: list.map(it => multiaddr(it)) })
    await (server.services.dht as unknown as Internals).providers.addProvider(key, peer)
  }
  const honest = `/ip6/2001:db8::1/tcp/1/p2p/${String(server.peerId)}/p2p-circuit`
  await provide([honest])
  const long = Array.from({ length: 56 }, (_, i) => `/dns4/${'a'.repeat(245)}/tcp/${i + 1}`)
  for (let i = 0; i < 31; i++) await provide(long.slice(0, 28), long.slice(28))

  for (const address of server.getMultiaddrs()) policy.allow(address)
  await worker.dial(server.getMultiaddrs())
  const { network } = worker.services.dht as unknown as Internals
  const question = { type: 'GET_PROVIDERS', key: key.multihash.bytes }
  const found: PeerInfo[] = []
  for await (const { providers = [] } of network.sendRequest(server.peerId, question, {})) found.push(...providers)
  expect(found.flatMap(({ multiaddrs }) => multiaddrs.map(String))).toContain(honest)
})
