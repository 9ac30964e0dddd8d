import { expect, it } from 'vitest'
import { BLOB_PROTOCOL } from '../../src/network/blob-server.ts'
import { deadline } from '../../src/util/deadline.ts'
import { carrier, FRAME, frameHead } from './support/carrier.ts'
import { startNode } from './support/nodes.ts'
import { greet, rawPeer } from './support/raw-peer.ts'

// somebody in between can hold packets up and let them go together, and false content earns a worker a strike
it('a peer is not said to send false content when too much of it comes at once', async () => {
  const [a, peer] = [await startNode({ role: 'coordinator' }), await rawPeer()]
  const pings = Buffer.concat(Array.from({ length: 2000 }, (_, i) => frameHead(0, i, FRAME.ping, 1)))
  await peer.node.handle(BLOB_PROTOCOL, stream =>
    stream.addEventListener('message', () => carrier(peer).maConn.send(pings), { once: true })
  )
  await greet(peer, a)
  await expect(
    a.transport.fetch(peer.peerId, { sha256: 'a'.repeat(64), size: 1 }, a.blobs, deadline(10_000))
  ).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE', message: expect.stringContaining('too busy') as string })
})
