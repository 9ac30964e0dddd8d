import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { BLOB_PROTOCOL } from '../../src/network/blob-server.ts'
import { encodeMessage, openFrame, weightOf } from '../../src/network/control/frames.ts'
import { HostRates } from '../../src/network/limits/host-rates.ts'
import { framed, StreamReader } from '../../src/network/stream-io.ts'
import { BlobRequest } from '../../src/protocol/blob.ts'
import { refToWire } from '../../src/protocol/codec.ts'
import { Announce, Frame, Offer, Requirements } from '../../src/protocol/control.ts'
import { hex } from '../../src/util/hex.ts'
import { messagesOf, startNode, until } from './support/nodes.ts'
import { greet, rawPeer } from './support/raw-peer.ts'
import { field } from './support/wire.ts'

describe('a stranger with costly frames', () => {
  it('is gone with its connection, although it was told to wait', async () => {
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    // no time passes for the rates, so that it has to wait for seven seconds on any machine
    const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    onTestFinished(() => clock.mockRestore())
    const stream = await greet(peer, a)
    for (const length of [39, 8, 39])
      stream.send(framed(peer.frame(Array.from({ length }, () => ({ resume: { live: [] } })))))
    await until(() => messagesOf(a).length === 39 + 8 + 39)
    await peer.node.stop()
    await until(() => a.downs.length === 1, 4000)
  })

  const [DRAIN, EMPTY_REVEAL] = [Buffer.of(0xa2, 1, 0), Buffer.of(0x7a, 0)]
  const often = (id: number): Buffer => Buffer.alloc(260_000, Buffer.of((id << 3) | 2, 0))
  it.each([
    ['results', [often(15)]],
    ['proofs', field(17, often(5))],
    ['contents', field(6, often(3))],
    ['lots', field(27, often(3))]
  ])('is refused early with a hundred thousand empty %s', (_, parts) => {
    const frame = Frame.encode({ messages: [Buffer.concat([...parts, DRAIN])] })
    expect(() => openFrame(frame, 'a peer')).toThrow('more parts')
  })

  it('pays for offers, whose names can take a fifth of a millisecond to make plain', () => {
    const offer = { ...Offer.decode(new Uint8Array()), name: '\u0f73'.repeat(256) }
    // each that is counted may take some tens of microseconds
    expect(weightOf([{ offer }])).toBeGreaterThanOrEqual(10)
  })

  it('pays for saying that it takes no more work, which has thousands of jobs looked through', () => {
    expect(weightOf([{ drain: {} }])).toBeGreaterThanOrEqual(1000)
  })

  it('is not one that shows as many files as fit into a frame', () => {
    const hash = new Uint8Array(32)
    const files = Array.from({ length: 100 }, () => ({ path: 'a', content: refToWire({ sha256: hex(hash), size: 0 }) }))
    const attempt = { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 0, epoch: 0 }
    const reveal = { attempt, resultHash: hash, nonce: hash, exitCode: 0, files, attestation: new Uint8Array() }
    const frame = Frame.encode({ messages: Array.from({ length: 60 }, () => encodeMessage({ reveal })) })
    expect(openFrame(frame, 'a peer').messages).toHaveLength(60)
  })

  it('is not a coordinator whose users ask for GPUs without a name', () => {
    const requirements = { ...Requirements.decode(new Uint8Array()), gpus: Array.from({ length: 16 }, () => '') }
    const announce = { ...Announce.decode(new Uint8Array()), jobId: 'j-aaaaaaaaaaaaaaaa', requirements }
    const frame = Frame.encode({ messages: Array.from({ length: 100 }, () => encodeMessage({ announce })) })
    expect(openFrame(frame, 'a peer').messages.at(-1)).toEqual({ announce })
  })

  it.each([
    ['valid', DRAIN],
    ['invalid', EMPTY_REVEAL]
  ])('pays for a message that has eighty thousand bodies, of which the last is %s', async (_, last) => {
    const taken: number[] = []
    const take = (amount: number): number => {
      taken.push(amount)
      return 0
    }
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    // the connection has its share already: this is the one of the next control stream
    const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take, end: () => undefined })
    onTestFinished(() => shares.mockRestore())
    const stream = await greet(peer, a)
    await until(() => a.ups.length === 2)
    taken.length = 0
    // so that it takes time on any machine
    const now = performance.now.bind(performance)
    let late = 0
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + (late += 10))
    onTestFinished(() => clock.mockRestore())
    stream.send(framed(Frame.encode({ messages: [Buffer.concat([Buffer.alloc(240_000, DRAIN), last])] })))
    await until(() => a.frames.length === 1 || a.downs.length === 2)
    // its bytes alone count as 400 messages
    expect(Math.max(0, ...taken)).toBeGreaterThan(600)
  })
})

describe('a stranger that asks for content on many streams', () => {
  it('has one part of the rate of its host for them all', async () => {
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

  it('has one turn for them all, and then other work goes on', async () => {
    let [asked, most] = [0, 0]
    const authorize = (): boolean => {
      if (asked === 0) setImmediate(() => (asked = 0))
      most = Math.max(most, ++asked)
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
    // five fit into a turn, and each stream may have begun one more
    expect(most).toBeLessThan(22)
  })
})
