import type { Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, vi } from 'vitest'
import { framed, StreamReader, write } from '../../../src/network/stream-io.ts'
import { ByteQueue } from '../../../src/util/byte-queue.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { rawPeer } from '../support/raw-peer.ts'

const PROTOCOL = '/test/1.0.0'

/** The two ends of a stream between two real nodes. */
async function streamPair(): Promise<{ near: Stream; far: Stream; vanish: () => void }> {
  const [a, b] = [await rawPeer(), await rawPeer()]
  const far = new Promise<Stream>(resolve => {
    void b.node.handle(PROTOCOL, stream => {
      resolve(stream)
    })
  })
  const near = await a.node.dialProtocol(
    b.node.getMultiaddrs().map(address => multiaddr(address.toString())),
    PROTOCOL
  )
  return {
    near,
    far: await far,
    vanish: () => {
      for (const connection of a.node.getConnections()) connection.abort(new Error('killed'))
    }
  }
}

async function sendAll(stream: Stream, total: number, onSent: (sent: number) => void = () => undefined): Promise<void> {
  for (let sent = 0; sent < total;) {
    await write(stream, new Uint8Array(65_536).fill((sent / 65_536) & 0xff))
    sent += 65_536
    onSent(sent)
  }
  await stream.close()
}

describe('StreamReader', () => {
  it('applies backpressure without losing data', async () => {
    const { near, far } = await streamPair()
    const total = 32 * 2 ** 20
    const reader = new StreamReader(far, 256 * 1024)
    let sent = 0
    const sending = sendAll(near, total, done => {
      sent = done
    })
    let got = 0
    let max = 0
    for (;;) {
      const bytes = await reader.readSome(100_000)
      if (bytes === undefined) break
      got += bytes.length
      if (got % 7 === 0) await new Promise(resolve => setImmediate(resolve))
      max = Math.max(max, sent - got)
    }
    await sending
    expect(got).toBe(total)
    expect(max).toBeLessThan(16 * 2 ** 20)
    expect(reader.ended).toBe(true)
  })

  it('stops the sender when nothing is read at all', async () => {
    const { near, far } = await streamPair()
    const reader = new StreamReader(far, 256 * 1024)
    const stalled = new AbortController()
    let sent = 0
    let lastSent = -1
    const watch = setInterval(() => {
      if (sent === lastSent) stalled.abort(new Error('stalled'))
      lastSent = sent
    }, 300)
    await expect(
      (async () => {
        for (; ; sent += 65_536) await write(near, new Uint8Array(65_536), stalled.signal)
      })()
    ).rejects.toThrow('stalled')
    clearInterval(watch)
    expect(sent).toBeLessThan(20 * 2 ** 20)
    expect(reader.buffered + far.readBufferLength).toBeLessThan(9 * 2 ** 20)
  })

  it('reads more than its buffer limit without deadlock', async () => {
    const { near, far } = await streamPair()
    const reader = new StreamReader(far, 64 * 1024)
    const sending = sendAll(near, 4 * 2 ** 20)
    for (let part = 0; part < 2; part++)
      expect(await reader.readExactly(2 * 2 ** 20, deadline(60_000))).toHaveLength(2 * 2 ** 20)
    await sending
    expect(await reader.readSome(1)).toBeUndefined()
  })

  it('reads data from a stream that closed before the reader was created', async () => {
    const { near, far } = await streamPair()
    near.send(framed(new Uint8Array([1, 2, 3])))
    await near.close()
    await new Promise<void>(resolve => {
      if (far.remoteWriteStatus === 'closed') resolve()
      else
        far.addEventListener('remoteCloseWrite', () => {
          resolve()
        })
    })
    const reader = new StreamReader(far)
    expect([...((await reader.readMessage(10)) ?? [])]).toEqual([1, 2, 3])
    expect(await reader.readMessage(10, deadline(60_000))).toBeUndefined()
  })

  it('distinguishes a reset from EOF', async () => {
    const { near, far } = await streamPair()
    const reader = new StreamReader(far)
    near.send(new Uint8Array([5]))
    expect(await reader.readSome(9)).toHaveLength(1)
    const reading = reader.readSome(9)
    near.abort(new Error('enough'))
    await expect(reading).rejects.toThrow()
  })

  it('survives a disconnect with unread data', async () => {
    const { near, far, vanish } = await streamPair()
    const reader = new StreamReader(far, 64 * 1024)
    // Fill the window.
    for (let i = 0; i < 40; i++) near.send(new Uint8Array(65_536))
    await vi.waitFor(() => {
      expect(far.readStatus).toBe('paused')
    })
    vanish()
    const read = (async () => {
      while ((await reader.readSome(4096)) !== undefined) await new Promise(resolve => setImmediate(resolve))
    })()
    await read.catch(() => undefined)
    expect(reader.ended).toBe(true)
  })

  it('aborts a pending read', async () => {
    const { far } = await streamPair()
    const stop = new AbortController()
    const reading = new StreamReader(far).readExactly(1, stop.signal)
    stop.abort(new Error('told to'))
    await expect(reading).rejects.toThrow('told to')
  })

  it('rejects an oversized message by its length prefix', async () => {
    const { near, far } = await streamPair()
    near.send(Uint8Array.from([0x80, 0x08]))
    await expect(new StreamReader(far).readMessage(1023)).rejects.toMatchObject({ reason: 'FRAME_TOO_LARGE' })
  })
})

describe('ByteQueue', () => {
  it('returns bytes in order from every take method', () => {
    const queue = new ByteQueue()
    const all = Uint8Array.from({ length: 5000 }, (_, at) => at & 0xff)
    for (let at = 0; at < all.length; at += 37) queue.append(all.subarray(at, at + 37))
    expect(queue.at(4321)).toBe(4321 & 0xff)
    const taken = [queue.take(10), queue.takeSome(5), queue.take(1000)]
    const into = new Uint8Array(2000)
    expect(queue.takeInto(into, 100, 1500)).toBe(1500)
    taken.push(into.subarray(100, 1600), queue.take(queue.length))
    expect(Buffer.concat(taken).equals(all)).toBe(true)
    expect(() => queue.take(1)).toThrow(RangeError)
  })
})
