import { createHash, randomBytes } from 'node:crypto'
import { readdir, readlink } from 'node:fs/promises'
import type { Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { BlobRef, BlobStore } from '../../../src/model/services.ts'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { BlobReply, BlobRequest, BlobStatus } from '../../../src/protocol/blob.ts'
import { openBlobStore } from '../../../src/storage/blob-store.ts'
import { bytesOf } from '../../support/bytes.ts'
import { startNode, startPair, tempDir, type TestNode, until } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

const never = new AbortController().signal

function refOf(bytes: Uint8Array): BlobRef {
  return { sha256: createHash('sha256').update(bytes).digest('hex'), size: bytes.length }
}

async function fetchFrom(a: TestNode, b: TestNode, ref: BlobRef, signal = never): Promise<void> {
  await b.transport.fetch(a.transport.self, ref, b.blobs, signal)
}

/** Simulates backpressure on all outbound blob streams. Returns a function that undoes it. */
function simulateBackpressure(any: Stream): () => void {
  const all = Object.getPrototypeOf(any) as Stream
  const { send } = all as { readonly send: (this: Stream, data: unknown) => boolean }
  const spy = vi.spyOn(all, 'send').mockImplementation(function (this: Stream, data) {
    const hasCapacity = send.call(this, data)
    if (this.protocol !== BLOB_PROTOCOL || this.direction === 'inbound') return hasCapacity
    this.writableNeedsDrain = true
    return false
  })
  return () => spy.mockRestore()
}

async function startStored(): Promise<Awaited<ReturnType<typeof openBlobStore>>> {
  const store = await openBlobStore(await tempDir())
  onTestFinished(async () => {
    await store.close()
  })
  return store
}

describe('blob transfer', () => {
  it.each([0, 1, 100, 65_536, 2 ** 20, 2 ** 20 + 1, 5 * 2 ** 20, 9 * 2 ** 20 + 12_345])(
    'transfers %i bytes',
    async size => {
      const { a, b } = await startPair()
      const bytes = randomBytes(size)
      const ref = await a.blobs.put(bytes)
      await fetchFrom(a, b, ref)
      expect(Buffer.compare(await bytesOf(b.blobs.open(ref.sha256)), bytes)).toBe(0)
    }
  )

  it.each([1, 5_000, 200_000, 5 * 2 ** 20 + 3])('transfers %i bytes from disk to disk', async size => {
    const [from, into] = [await startStored(), await startStored()]
    const a = await startNode({ blobs: from })
    const b = await startNode({ peers: [a.address] })
    await until(() => b.ups.length === 1)
    const bytes = randomBytes(size)
    const ref = await from.put(bytes)
    await b.transport.fetch(a.transport.self, ref, into, never)
    expect(Buffer.compare(await bytesOf(into.open(ref.sha256)), bytes)).toBe(0)
  })

  it('transfers many blobs concurrently', async () => {
    const { a, b } = await startPair()
    const refs = await Promise.all(
      Array.from({ length: 60 }, async (_, index) => await a.blobs.put(randomBytes(index * 5000)))
    )
    await Promise.all(
      refs.map(async ref => {
        await fetchFrom(a, b, ref)
      })
    )
    for (const ref of refs) expect(await b.blobs.size(ref.sha256)).toBe(ref.size)
  })

  it('reports NS_E_BLOB_MISSING and stays usable', async () => {
    const { a, b } = await startPair()
    await expect(fetchFrom(a, b, refOf(randomBytes(10)))).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    await fetchFrom(a, b, await a.blobs.put(randomBytes(10)))
  })

  it('rejects a hash mismatch', async () => {
    const { a, b } = await startPair()
    const ref = refOf(randomBytes(3 * 2 ** 20))
    a.blobs.plant(ref.sha256, randomBytes(3 * 2 ** 20))
    await expect(fetchFrom(a, b, ref)).rejects.toMatchObject({ code: 'NS_E_BLOB_CORRUPT' })
    expect(await b.blobs.has(ref.sha256)).toBe(false)
  })

  it.each([-1, 1])('rejects a size that is off by %i', async off => {
    const { a, b } = await startPair()
    const bytes = randomBytes(2 ** 20)
    const ref = await a.blobs.put(bytes)
    await expect(fetchFrom(a, b, { ...ref, size: ref.size + off })).rejects.toMatchObject({ code: 'NS_E_BLOB_CORRUPT' })
    expect(await b.blobs.has(ref.sha256)).toBe(false)
  })

  it('rejects a zero-size reference to non-empty content', async () => {
    const { a, b } = await startPair()
    await expect(fetchFrom(a, b, { ...refOf(randomBytes(3)), size: 0 })).rejects.toMatchObject({
      code: 'NS_E_BLOB_CORRUPT'
    })
  })

  it('rejects a malformed reply', async () => {
    const peer = await rawPeer()
    await peer.node.handle(BLOB_PROTOCOL, async stream => {
      stream.send(new Uint8Array(400).fill(0xff))
    })
    const b = await startNode()
    await greet(peer, b)
    await until(() => b.ups.length === 1)
    await expect(b.transport.fetch(peer.peerId, refOf(randomBytes(9)), b.blobs, never)).rejects.toMatchObject({
      code: 'NS_E_BLOB_CORRUPT'
    })
  })

  it.each(['with', 'after'])('resets the stream on extra bytes sent %s the content', async when => {
    const [peer, b, content] = [await rawPeer(), await startNode(), randomBytes(9)]
    const reply = BlobReply.encode({ status: BlobStatus.FOUND, size: 9, length: 9 })
    const streams: Stream[] = []
    await peer.node.handle(BLOB_PROTOCOL, stream => {
      streams.push(stream)
      stream.send(framed(reply, Buffer.concat([content, Buffer.alloc(when === 'with' ? 1000 : 0)])).subarray())
    })
    await greet(peer, b)
    await until(() => b.ups.length === 1)
    await b.transport.fetch(peer.peerId, refOf(content), b.blobs, never)
    if (when === 'after') streams[0]?.send(new Uint8Array(1000))
    await until(() => streams[0]?.status === 'reset', 8000)
  })

  it('reports NS_E_UNREACHABLE when the peer closes the stream early', async () => {
    const peer = await rawPeer()
    await peer.node.handle(BLOB_PROTOCOL, async stream => {
      await stream.close()
    })
    const b = await startNode()
    await greet(peer, b)
    await until(() => b.ups.length === 1)
    await expect(b.transport.fetch(peer.peerId, refOf(randomBytes(9)), b.blobs, never)).rejects.toMatchObject({
      code: 'NS_E_UNREACHABLE'
    })
  })

  it.each(['stops within a piece', 'reads nothing'])('buffers little for a peer that %s', async how => {
    const [peer, b] = [await rawPeer(), await startNode()]
    const [size, length] = [2 ** 23, 2 ** 20]
    await peer.node.handle(BLOB_PROTOCOL, stream => {
      stream.send(framed(BlobReply.encode({ status: BlobStatus.FOUND, size, length }), Buffer.alloc(length)))
      stream.send(framed(BlobReply.encode({ status: BlobStatus.FOUND, size, length }), Buffer.alloc(length - 1)))
    })
    const control = await greet(peer, b)
    await until(() => b.ups.length === 1)
    if (how === 'reads nothing') onTestFinished(simulateBackpressure(control))
    let stored = 0
    const put: BlobStore['put'] = async data => {
      for await (const part of data as AsyncIterable<Uint8Array>) stored += part.length
      throw new Error('it was not whole')
    }
    const into = { has: () => Promise.resolve(false), put }
    b.transport.fetch(peer.peerId, { sha256: '0'.repeat(64), size }, into, never).catch(() => undefined)
    await until(() => stored >= 2 * length - 128 * 1024, 8000)
  })

  it('reports NS_E_UNREACHABLE without a connection', async () => {
    const [a, b] = [await startNode(), await startNode()]
    await expect(fetchFrom(a, b, refOf(randomBytes(1)))).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE' })
  })

  it('serves only authorized peers', async () => {
    const a = await startNode({ authorize: (_peer, sha256) => sha256.startsWith('0') })
    const b = await startNode({ peers: [a.address] })
    await until(() => b.ups.length === 1)
    const bytes = randomBytes(2000)
    const ref = refOf(bytes)
    a.blobs.plant(`1${ref.sha256.slice(1)}`, bytes)
    await expect(fetchFrom(a, b, { ...ref, sha256: `1${ref.sha256.slice(1)}` })).rejects.toMatchObject({
      code: 'NS_E_UNAUTHORIZED'
    })
  })

  it('can be aborted midway and retried', async () => {
    const { a, b } = await startPair()
    const ref = await a.blobs.put(randomBytes(40 * 2 ** 20))
    const abort = new AbortController()
    const slow = {
      ...b.blobs,
      put: async (data: AsyncIterable<Uint8Array> | Uint8Array, options = {}) =>
        await b.blobs.put(
          (async function* () {
            for await (const part of data as AsyncIterable<Uint8Array>) {
              yield part
              abort.abort()
            }
          })(),
          options
        )
    }
    await expect(b.transport.fetch(a.transport.self, ref, slow, abort.signal)).rejects.toMatchObject({
      code: 'NS_E_ABORTED'
    })
    expect(await b.blobs.has(ref.sha256)).toBe(false)
    await fetchFrom(a, b, ref)
    expect(await b.blobs.has(ref.sha256)).toBe(true)
  })

  it('disconnects a peer whose request is invalid', async () => {
    const a = await startNode()
    const peer = await rawPeer()
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    const stream = await peer.node.getConnections()[0]!.newStream(BLOB_PROTOCOL)
    stream.send(Uint8Array.from([2, 0x0a, 0x00]))
    await until(() => a.log.some(line => line.about.reason === 'MESSAGE_INVALID') && a.downs.length === 1)
  })
})

// Each request would open a file and read a megabyte.
it.each([
  ['its first byte', 0, 1],
  ['its last byte', 2 ** 21 - 1, 0]
])('closes a blob stream on repeated requests for %s', async (_, offset, answered) => {
  const blobs = await startStored()
  const { sha256 } = await blobs.put(randomBytes(2 ** 21))
  const [a, peer] = [await startNode({ blobs }), await rawPeer()]
  const stream = await (await peer.node.dial(multiaddr(a.address))).newStream(BLOB_PROTOCOL)
  const answers = new StreamReader(stream)
  const request = framed(BlobRequest.encode({ sha256: Buffer.from(sha256, 'hex'), offset, length: 1 })).subarray()
  stream.send(Buffer.concat([request, request, request]))
  let count = 0
  for (; count < 3 && (await answers.readMessage(256)) !== undefined; count++) await answers.readExactly(1)
  expect(count).toBe(answered)
})

// An open deleted file uses disk space outside any quota for as long as the peer keeps the stream.
it.runIf(process.platform === 'linux').each([
  ['stops requesting', 0],
  ['stops reading', 2 ** 20]
])('closes a deleted blob for a peer that %s', async (_, length) => {
  const blobs = await startStored()
  const { sha256 } = await blobs.put(randomBytes(2 ** 22))
  const [a, peer] = [await startNode({ blobs }), await rawPeer()]
  const stream = await (await peer.node.dial(multiaddr(a.address))).newStream(BLOB_PROTOCOL)
  const answers = new StreamReader(stream, 1024)
  stream.send(framed(BlobRequest.encode({ sha256: Buffer.from(sha256, 'hex'), offset: 0, length })))
  await answers.readMessage(256)
  await blobs.delete(sha256)
  await vi.waitFor(async () => expect((await openFiles()).filter(path => path.includes(sha256))).toEqual([]), 8000)
})

async function openFiles(): Promise<string[]> {
  const numbers = await readdir('/proc/self/fd')
  return await Promise.all(numbers.map(async fd => await readlink(`/proc/self/fd/${fd}`).catch(() => '')))
}
