import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { BlobStore } from '../../../src/model/services.ts'
import { BLOB_PROTOCOL, BLOB_STREAMS_PER_PEER } from '../../../src/network/blob-server.ts'
import { incoming, READ_AHEAD } from '../../../src/network/limits/read-ahead.ts'
import { unreadBytes } from '../../../src/network/stream-io.ts'
import { yamuxOf, FRAME, yamuxHeader } from '../support/carrier.ts'
import { startNode, startPair, type TestNode, until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

const MIB = 2 ** 20

/** The traffic of a node once it has exceeded `minBytes` and stopped growing. */
async function settledTraffic({ transport }: TestNode, minBytes: number): Promise<number> {
  let received = 0
  await vi.waitFor(
    () => {
      const before = received
      received = transport.traffic()
      expect(received > minBytes && received === before).toBe(true)
    },
    { interval: 200 }
  )
  return received
}

it('shrinks read-ahead when a subnet has many transfers, and completes them all', async () => {
  const worker = await startNode()
  const newSender = async () => await startNode({ role: 'coordinator', peers: [worker.address] })
  const [others, last] = [await Promise.all(Array.from({ length: 6 }, newSender)), await newSender()]
  await until(() => worker.ups.length === others.length + 1)
  const disk = Promise.withResolvers<void>()
  let waiting = 0
  const put: BlobStore['put'] = async (data, options) => {
    async function* heldUp(): AsyncGenerator<Uint8Array> {
      for await (const part of data as AsyncIterable<Uint8Array>) {
        waiting++
        await disk.promise
        yield part
      }
    }
    return await worker.blobs.put(heldUp(), options)
  }
  const fetch = async (from: TestNode, bytes: number): Promise<void> => {
    const ref = await from.blobs.put(randomBytes(bytes))
    await worker.transport.fetch(from.transport.self, ref, { ...worker.blobs, put }, new AbortController().signal)
  }
  const fetches = others.flatMap(from =>
    Array.from({ length: BLOB_STREAMS_PER_PEER }, async () => await fetch(from, 9))
  )
  await until(() => waiting === fetches.length)

  fetches.push(fetch(last, 8 * MIB))
  const received = await settledTraffic(worker, MIB / 2)
  disk.resolve()
  await Promise.all(fetches)
  expect(received).toBeLessThan(3.5 * MIB)
})

it.each([
  ['is discarded when large', 4 * MIB, false],
  ['is stored when small', 200 * 1024, true]
])('read-ahead data of a disconnected sender %s', async (_, bytes, isStored) => {
  const worker = await startNode()
  const sender = await startNode({ role: 'coordinator', peers: [worker.address] })
  await until(() => worker.ups.length === 1)
  const ref = await sender.blobs.put(randomBytes(bytes))
  const before = worker.transport.traffic()
  const put: BlobStore['put'] = async (data, options) => {
    async function* heldUp(): AsyncGenerator<Uint8Array> {
      for await (const part of data as AsyncIterable<Uint8Array>) {
        if (worker.downs.length === 0) {
          await until(() => worker.transport.traffic() - before > bytes)
          await sender.transport.close()
          await until(() => worker.downs.length > 0)
        }
        yield part
      }
    }
    return await worker.blobs.put(heldUp(), options)
  }
  const { signal } = new AbortController()
  const fetched = worker.transport.fetch(sender.transport.self, ref, { ...worker.blobs, put }, signal)
  if (isStored) await fetched
  else await expect(fetched).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE' })
  expect(await worker.blobs.has(ref.sha256)).toBe(isStored)
})

it('discards data in the frame that resets a transfer', async () => {
  const RESET = 8
  const [node, stranger] = [await rawPeer(), await rawPeer()]
  await stranger.node.handle(BLOB_PROTOCOL, () => undefined)
  const { stream } = incoming(await node.node.dialProtocol(stranger.node.getMultiaddrs(), BLOB_PROTOCOL), 'site')
  // Simulate a window granted under lower load.
  Object.assign(stream, { recvWindowCapacity: 4 * MIB })
  const send = async (bytes: number, flags = 0): Promise<void> => {
    const head = yamuxHeader(Number(stream.id), bytes, FRAME.data, flags)
    const before = unreadBytes(stream)
    yamuxOf(stranger).maConn.send(Buffer.concat([head, Buffer.alloc(bytes)]))
    await until(() => unreadBytes(stream) !== before)
  }
  await send(READ_AHEAD.min)
  // Leave a byte buffered, or the stream would accept no more data after the reset.
  await send(1)
  await send(3 * MIB, RESET)
  expect(unreadBytes(stream)).toBe(0)
})

it('does not carry a large window over to a transfer with a small share', async () => {
  const { a, b } = await startPair()
  const fetch = async (put: BlobStore['put']): Promise<void> => {
    const ref = await a.blobs.put(randomBytes(8 * MIB))
    await b.transport.fetch(a.transport.self, ref, { ...b.blobs, put }, new AbortController().signal)
  }
  // A window grows only if it is consumed within a few round trips.
  const clock = vi.spyOn(Date, 'now').mockReturnValue(Date.now())
  await fetch(b.blobs.put).finally(() => clock.mockRestore())
  const share = vi.spyOn(READ_AHEAD as { max: number }, 'max', 'get').mockReturnValue(READ_AHEAD.min)
  onTestFinished(() => share.mockRestore())

  const before = b.transport.traffic()
  let received = 0
  await fetch(async (data, options) => {
    async function* heldUp(): AsyncGenerator<Uint8Array> {
      for await (const part of data as AsyncIterable<Uint8Array>) {
        if (received === 0) received = (await settledTraffic(b, before + READ_AHEAD.min)) - before
        yield part
      }
    }
    return await b.blobs.put(heldUp(), options)
  })
  expect(received).toBeLessThan(1.5 * MIB)
})
