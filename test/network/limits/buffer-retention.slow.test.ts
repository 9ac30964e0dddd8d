import { setImmediate } from 'node:timers/promises'
import type { Connection } from '@libp2p/interface'
import { expect, it } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { collectGarbage } from '../../support/memory.ts'
import { yamuxOf, yamuxHeader } from '../support/carrier.ts'
import { startNode } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'
import { field } from '../support/wire.ts'

const [PIECES, REQUESTS] = [40, 240]

async function bufferBytes(): Promise<number> {
  // Buffers are freed shortly after garbage collection.
  for (let i = 0; i < 3; i++) {
    await setImmediate()
    collectGarbage()
  }
  return process.memoryUsage().external
}

it('one unread byte does not pin consumed stream data', async () => {
  const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open', authorize: () => false }), await rawPeer()]
  await greet(peer, a)
  const [connection] = peer.node.getConnections() as [Connection]
  const asked = BlobRequest.encode({ sha256: new Uint8Array(32).fill(1), offset: 0, length: 1 })
  const request = framed(Buffer.concat([asked, ...field(15, new Uint8Array(210))])).subarray()
  // Each piece ends with the first byte of the next request.
  const piece = Buffer.alloc(REQUESTS * request.length + 1, request).subarray(1)
  const before = await bufferBytes()
  const stream = await connection.newStream(BLOB_PROTOCOL)
  const answers = new StreamReader(stream)
  stream.send(request.subarray(0, 1))
  for (let i = 0; i < PIECES; i++) {
    stream.send(piece)
    for (let j = 0; j < REQUESTS; j++) expect(await answers.readMessage(256)).toBeDefined()
  }
  expect((await bufferBytes()) - before).toBeLessThan((PIECES * piece.length) / 2)
})

it.each([17_000, 50_000, 60_000])('a frame of %i bytes does not pin a much larger packet', async size => {
  const [a, peer] = [await rawPeer(), await rawPeer()]
  const reading = Promise.withResolvers<StreamReader>()
  await a.node.handle(BLOB_PROTOCOL, stream => reading.resolve(new StreamReader(stream)))
  const { id } = await peer.node.dialProtocol(a.node.getMultiaddrs(), BLOB_PROTOCOL)
  const reader = await reading.promise
  const frame = (stream: number, bytes: number): Buffer[] => [yamuxHeader(stream, bytes), Buffer.alloc(bytes)]
  // The rest of the packet is for a nonexistent stream.
  yamuxOf(peer).maConn.send(Buffer.concat([...frame(Number(id), size), ...frame(1001, 65_000 - size)]))
  expect((await reader.readSome(size))?.buffer.byteLength).toBeLessThan(1.2 * size)
})
