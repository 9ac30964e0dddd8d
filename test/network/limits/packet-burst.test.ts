import { expect, it } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { yamuxOf, FRAME, yamuxHeader } from '../support/carrier.ts'
import { startNode } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

// An on-path attacker can delay packets and release them together, and corrupt content earns the worker a strike.
it('does not report a packet burst as corrupt content', async () => {
  const [a, peer] = [await startNode({ role: 'coordinator' }), await rawPeer()]
  const pings = Buffer.concat(Array.from({ length: 2000 }, (_, i) => yamuxHeader(0, i, FRAME.ping, 1)))
  await peer.node.handle(BLOB_PROTOCOL, stream =>
    stream.addEventListener('message', () => yamuxOf(peer).maConn.send(pings), { once: true })
  )
  await greet(peer, a)
  await expect(
    a.transport.fetch(peer.peerId, { sha256: 'a'.repeat(64), size: 1 }, a.blobs, deadline(60_000))
  ).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE', message: expect.stringContaining('too busy') as string })
})
