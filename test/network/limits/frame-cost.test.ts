import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { encodeMessage, decodeControlFrame, weightOf } from '../../../src/network/control/frames.ts'
import { HostRates } from '../../../src/network/limits/host-rates.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { refToWire } from '../../../src/protocol/codec.ts'
import { Announce, Frame, Heartbeat, Offer, Requirements } from '../../../src/protocol/control.ts'
import { messagesOf, startNode, until } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'
import { field } from '../support/wire.ts'

describe('frame cost accounting', () => {
  it('detects the disconnect of a throttled peer', async () => {
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    // Freeze the rate limiter's clock so that the delay is seven seconds on any machine.
    const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    onTestFinished(() => clock.mockRestore())
    const stream = await greet(peer, a)
    for (const length of [39, 8, 39])
      stream.send(framed(peer.frame(Array.from({ length }, () => ({ resume: { live: [] } })))))
    await until(() => messagesOf(a).length === 39 + 8 + 39)
    await peer.node.stop()
    await until(() => a.downs.length === 1, 6000)
  })

  const [DRAIN, EMPTY_REVEAL] = [Buffer.of(0xa2, 1, 0), Buffer.of(0x7a, 0)]
  const repeatedEmptyField = (id: number): Buffer => Buffer.alloc(260_000, Buffer.of((id << 3) | 2, 0))
  it.each([
    ['results', [repeatedEmptyField(15)]],
    ['proofs', field(17, repeatedEmptyField(5))],
    ['contents', field(6, repeatedEmptyField(3))],
    ['lots', field(27, repeatedEmptyField(3))]
  ])('rejects a frame of 100,000 empty %s early', (_, parts) => {
    const frame = Frame.encode({ messages: [Buffer.concat([...parts, DRAIN])] })
    expect(() => decodeControlFrame(frame, 'a peer')).toThrow('more parts')
  })

  it('charges more for an offer, whose name is sanitized, and most for a drain, which scans all jobs', () => {
    const offer = { ...Offer.decode(new Uint8Array()), name: '\u0f73'.repeat(256) }
    expect(weightOf([{ offer }])).toBeGreaterThan(weightOf([{ heartbeat: Heartbeat.decode(new Uint8Array()) }]))
    expect(weightOf([{ drain: {} }])).toBeGreaterThan(weightOf([{ offer }]))
  })

  it('accepts a frame full of revealed files', () => {
    const hash = new Uint8Array(32)
    const files = Array.from({ length: 100 }, () => ({
      path: 'a',
      content: refToWire({ sha256: hash.toHex(), size: 0 })
    }))
    const attempt = { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 0, epoch: 0 }
    const reveal = { attempt, resultHash: hash, nonce: hash, exitCode: 0, files, attestation: new Uint8Array() }
    const frame = Frame.encode({ messages: Array.from({ length: 60 }, () => encodeMessage({ reveal })) })
    expect(decodeControlFrame(frame, 'a peer').messages).toHaveLength(60)
  })

  it('accepts announcements with empty GPU names', () => {
    const requirements = { ...Requirements.decode(new Uint8Array()), gpus: Array.from({ length: 16 }, () => '') }
    const announce = { ...Announce.decode(new Uint8Array()), jobId: 'j-aaaaaaaaaaaaaaaa', requirements }
    const frame = Frame.encode({ messages: Array.from({ length: 100 }, () => encodeMessage({ announce })) })
    expect(decodeControlFrame(frame, 'a peer').messages.at(-1)).toEqual({ announce })
  })

  it.each([
    ['valid', DRAIN],
    ['invalid', EMPTY_REVEAL]
  ])('charges for decoding a message of 80,000 bodies whose last is %s', async (_, last) => {
    const taken: number[] = []
    const take = (amount: number): number => {
      taken.push(amount)
      return 0
    }
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    // The connection already has its share, so this mocks that of the next control stream.
    const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take, end: () => undefined })
    onTestFinished(() => shares.mockRestore())
    const stream = await greet(peer, a)
    await until(() => a.ups.length === 2)
    taken.length = 0
    // Make decoding appear slow on any machine.
    const now = performance.now.bind(performance)
    let late = 0
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + (late += 10))
    onTestFinished(() => clock.mockRestore())
    stream.send(framed(Frame.encode({ messages: [Buffer.concat([Buffer.alloc(240_000, DRAIN), last])] })))
    await until(() => a.frames.length === 1 || a.downs.length === 2)
    // The bytes alone count as 400 messages.
    expect(Math.max(0, ...taken)).toBeGreaterThan(600)
  })
})

describe('the blob streams of an untrusted peer', () => {
  it('use one share of the host rate limit', async () => {
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    const end = vi.fn<() => void>()
    const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take: () => 0, end })
    onTestFinished(() => shares.mockRestore())
    for (let i = 0; i < 3; i++) {
      const stream = await peer.node.getConnections()[0]!.newStream(BLOB_PROTOCOL)
      const reader = new StreamReader(stream)
      stream.send(framed(BlobRequest.encode({ sha256: new Uint8Array(32).fill(1), offset: 0, length: 1 })))
      await reader.readMessage(100)
    }
    expect(shares).toHaveBeenCalledOnce()
    await peer.node.stop()
    await until(() => end.mock.calls.length === 1)
  })

  it('use one time slice, then yield to the event loop', async () => {
    let [asked, peak] = [0, 0]
    const authorize = (): boolean => {
      if (asked === 0) setImmediate(() => (asked = 0))
      peak = Math.max(peak, ++asked)
      const end = performance.now() + 1
      while (performance.now() < end);
      return false
    }
    const [a, peer] = [await startNode({ authorize }), await rawPeer()]
    await greet(peer, a)
    const [connection] = peer.node.getConnections()
    const streams = await Promise.all(Array.from({ length: 8 }, async () => await connection!.newStream(BLOB_PROTOCOL)))
    const request = framed(BlobRequest.encode({ sha256: new Uint8Array(32).fill(1), offset: 0, length: 1 })).subarray()
    await Promise.all(
      streams.map(async stream => {
        const reader = new StreamReader(stream)
        stream.send(Buffer.alloc(50 * request.length, request))
        for (let i = 0; i < 50; i++) await reader.readMessage(100)
      })
    )
    // Five requests fit in a slice, and each stream may have started one more.
    expect(peak).toBeLessThan(22)
  })
})
