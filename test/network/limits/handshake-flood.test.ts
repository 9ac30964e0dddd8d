import { expect, it } from 'vitest'
import { sendEncrypted } from '../support/carrier.ts'
import { until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

// libp2p decrypts them before any limit applies, and a host may open ten connections per second.
it('rejects a connection that appends thousands of packets to the handshake', async () => {
  const [stranger, { node }] = [await rawPeer(), await rawPeer()]
  let [taken, isClosed] = [0, false]
  node.addEventListener('connection:open', () => taken++)
  stranger.node.addEventListener('connection:open', () => sendEncrypted(stranger, new Uint8Array(), 3000))
  stranger.node.addEventListener('connection:close', () => (isClosed = true))
  await stranger.node.dial(node.getMultiaddrs())
  await until(() => taken > 0 || isClosed)
  expect(taken).toBe(0)
})
