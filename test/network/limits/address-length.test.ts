import { multiaddr } from '@multiformats/multiaddr'
import { expect, it } from 'vitest'
import { Message, MessageType } from '../../../node_modules/@libp2p/kad-dht/dist/src/message/dht.js'
import { rawPeer } from '../support/raw-peer.ts'

it('rejects a DHT message with an address of thousands of components', async () => {
  const { node } = await rawPeer({ dht: true })
  const multiaddrs = ['', '/p2p-circuit'.repeat(2000)].map(rest => multiaddr(`/ip4/8.8.8.8/tcp/1${rest}`).bytes)
  const closer = [{ id: node.peerId.toMultihash().bytes, multiaddrs }]
  expect(() => Message.decode(Message.encode({ type: MessageType.FIND_NODE, closer }))).toThrow('over the limit')
})
