import { expect, it, onTestFinished } from 'vitest'
import { framed } from '../../../src/network/stream-io.ts'
import { yamuxOf, yamuxHeader, stopReading } from '../support/carrier.ts'
import { startNode } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

// A relay opens 64 streams per host, and each could buffer 4 MiB outside any budget.
it('bounds buffering during protocol negotiation with a peer that does not read', async () => {
  const [a, peer] = [await startNode({ role: 'coordinator' }), await rawPeer()]
  await greet(peer, a)
  onTestFinished(await stopReading(peer, a))
  const { signal } = new AbortController()
  const fetching = a.transport.fetch(peer.peerId, { sha256: 'a'.repeat(64), size: 1 }, a.blobs, signal)
  const lines = Buffer.alloc(60_000, framed(Buffer.from('a\n')).subarray())
  // The peer never sees the stream open, so it guesses the id.
  for (let id = 2; id <= 12; id += 2) yamuxOf(peer).maConn.send(Buffer.concat([yamuxHeader(id, lines.length), lines]))
  await expect(fetching).rejects.toMatchObject({
    code: 'NS_E_UNREACHABLE',
    message: expect.stringContaining('a stream is over the limit') as string
  })
})
