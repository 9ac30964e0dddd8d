import { randomBytes } from 'node:crypto'
import { peerIdFromMultihash } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { create as createDigest } from 'multiformats/hashes/digest'
import * as varint from 'uint8-varint'
import { describe, expect, it, vi } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { PeerFault } from '../../../src/network/peer-faults.ts'
import { MAX_PINGS_PER_STREAM } from '../../../src/network/pings.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { Frame, type Message } from '../../../src/protocol/control.ts'
import { openBlobStore } from '../../../src/storage/blob-store.ts'
import { yamuxOf, FRAME, yamuxHeader, stopReading } from '../support/carrier.ts'
import { hello, messagesOf, startNode, startPair, tempDir, type TestNode, until } from '../support/nodes.ts'
import { greet, type RawPeer, rawPeer } from '../support/raw-peer.ts'

const SHA2_256 = 0x12
const commitAck: Message = { commitAck: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 1, epoch: 1 } } }
const commit: Message = {
  commit: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 1, epoch: 1 }, commitment: new Uint8Array(32) }
}

function faultsOf(node: TestNode, peer: RawPeer): unknown[] {
  return node.log
    .filter(line => line.level === 'warn' && line.about.peer === peer.peerId && line.about.code === 'NS_E_PROTOCOL')
    .map(line => line.about.reason)
}

describe('a peer that breaks the protocol', () => {
  const breaches: ReadonlyArray<readonly [reason: string, what: string, bytes: (peer: RawPeer) => Uint8Array]> = [
    ['FRAME_TOO_LARGE', 'announces a frame over 256 KiB', () => varint.encode(256 * 1024 + 1)],
    ['FRAME_TOO_LARGE', 'sends an endless length', () => new Uint8Array(10).fill(0xff)],
    ['FRAME_MALFORMED', 'sends garbage', () => framed(new Uint8Array(100).fill(0xff)).subarray()],
    ['FRAME_MALFORMED', 'sends deeply nested groups', () => framed(new Uint8Array(200 * 1024).fill(0x1b)).subarray()],
    [
      'FRAME_MALFORMED',
      'sends more messages than a frame may hold',
      peer => framed(peer.frame(Array.from({ length: 2049 }, () => commitAck))).subarray()
    ],
    [
      'MESSAGE_INVALID',
      'sends a short hash',
      peer => framed(peer.frame([{ commit: { ...commit.commit!, commitment: new Uint8Array(31) } }])).subarray()
    ],
    [
      'MISBEHAVED',
      'greets a hundred times at once',
      peer => framed(peer.frame(Array.from({ length: 100 }, () => ({ resume: { live: [] } })))).subarray()
    ],
    ['HELLO_REPEATED', 'says Hello twice', peer => framed(peer.frame([{ hello: hello() }])).subarray()]
  ]

  it.each(breaches)('%s: %s', async (reason, _what, bytes) => {
    const { a, b } = await startPair()
    const peer = await rawPeer()
    const stream = await greet(peer, a)
    await until(() => a.transport.peers().includes(peer.peerId))
    stream.send(bytes(peer))
    await until(() => faultsOf(a, peer).length === 1 && a.downs.some(down => down.peer === peer.peerId))
    expect(faultsOf(a, peer)).toEqual([reason])
    expect(messagesOf(a)).toEqual([])
    await until(() => peer.node.getConnections().length === 0)
    expect(b.transport.send(a.transport.self, commitAck)).toBe(true)
    await until(() => messagesOf(a).length === 1)
    expect(b.downs).toEqual([])
  })

  it('FRAME_TRUNCATED: ends its stream within a frame', async () => {
    const a = await startNode()
    const peer = await rawPeer()
    const stream = await greet(peer, a)
    await until(() => a.ups.length === 1)
    stream.send(
      framed(peer.frame([commit]))
        .subarray()
        .subarray(0, 20)
    )
    await stream.close()
    await until(() => faultsOf(a, peer).includes('FRAME_TRUNCATED'))
    expect(a.downs).toHaveLength(1)
    // An on-path attacker can cause this, and a ban would block all other routes too.
    expect(new PeerFault('FRAME_TRUNCATED', '').offence).toBe(false)
  })

  it('HELLO_MISSING: begins with something else', async () => {
    const a = await startNode()
    const peer = await rawPeer()
    const stream = await peer.open(a)
    stream.send(framed(peer.frame([commit])))
    await until(() => faultsOf(a, peer).includes('HELLO_MISSING'))
    expect(a.ups).toEqual([])
    expect(a.frames).toEqual([])
  })

  it('is banned after the third violation', async () => {
    const a = await startNode()
    const peer = await rawPeer()
    for (let time = 1; time <= 3; time++) {
      const stream = await greet(peer, a)
      stream.send(varint.encode(300_000))
      await until(() => faultsOf(a, peer).length === time && peer.node.getConnections().length === 0)
    }
    expect(a.log.filter(line => line.about.banned === true)).toHaveLength(1)
    await expect(
      (async () => {
        const stream = await peer.open(a)
        await new Promise((_resolve, reject) => {
          stream.addEventListener('close', event => {
            reject(event.error ?? new Error('closed'))
          })
        })
      })()
    ).rejects.toThrow()
    expect(a.transport.peers()).toEqual([])
  })

  it('cannot grow the send queue without bound by not reading', async () => {
    const { a, b } = await startPair()
    const peer = await rawPeer()
    const stream = await greet(peer, a)
    stream.pause()
    await until(() => a.transport.peers().includes(peer.peerId))
    const text = 'x'.repeat(60_000)
    let sent = 0
    let refusals = 0
    // Frames are sent one turn after queuing, so many consecutive refusals mean that the stream is blocked.
    while (refusals < 50) {
      if (
        a.transport.send(peer.peerId, {
          log: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 1, epoch: 1 }, stream: 'stdout', text }
        })
      ) {
        sent += text.length
        refusals = 0
      } else {
        refusals++
        await new Promise(resolve => setImmediate(resolve))
      }
      expect(sent).toBeLessThan(32 * 2 ** 20)
    }
    expect(a.transport.send(b.transport.self, commitAck)).toBe(true)
    await until(() => messagesOf(b).length === 1)
  })

  it('is not faulted for messages and fields of later versions', async () => {
    const a = await startNode()
    const peer = await rawPeer()
    const stream = await greet(peer, a)
    const unknownBody = Uint8Array.from([0xf2, 0x06, 0x02, 0x08, 0x01])
    stream.send(framed(Frame.encode({ messages: [unknownBody] })))
    stream.send(framed(peer.frame([commitAck])))
    await until(() => a.frames.length === 2)
    expect(a.frames[0]?.messages).toEqual([{}])
    expect(a.frames[1]?.messages[0]?.commitAck?.attempt?.chunk).toBe(1)
    expect(faultsOf(a, peer)).toEqual([])
  })
})

describe('denial-of-service limits', () => {
  it('close idle and surplus connections of one peer', async () => {
    const a = await startNode({ role: 'coordinator', profile: 'open' })
    const { node } = await rawPeer()
    for (let time = 0; time < 6; time++)
      await vi.waitFor(async () => await node.dial(multiaddr(a.address), { force: true }), 10_000)
    await until(() => node.getConnections().length <= 2)
    expect(a.log.map(({ about }) => about['why'])).toContain('the peer has newer connections')
    await until(() => node.getConnections().length === 0, 30_000)
  })

  it('cap untrusted peers per host (Sybil attack)', async () => {
    const [late, friend, ...crowd] = await Promise.all(Array.from({ length: 18 }, rawPeer))
    if (late === undefined || friend === undefined) throw new Error('no peers')
    const a = await startNode({ role: 'coordinator', profile: 'open', isKnown: peer => peer === friend.peerId })
    // A host may open ten connections per second.
    const enter = async (peer: RawPeer): Promise<unknown> => await vi.waitFor(() => greet(peer, a), 10_000)
    for (const peer of crowd) await enter(peer)
    await until(() => a.transport.peers().length === 16)
    await until(() => {
      late.node.dial(multiaddr(a.address)).catch(() => undefined)
      return a.log.some(({ about }) => about['why'] === '16 untrusted peers from 127.0.0.1 are connected')
    })
    await until(() => late.node.getConnections().length === 0)
    await enter(friend)
    await until(() => a.transport.peers().includes(friend.peerId))
    expect(a.transport.peers()).toHaveLength(17)
  })

  const countOf = ({ frames }: TestNode): number => frames.reduce((sum, { messages }) => sum + messages.length, 0)

  it.each([
    ['the untrusted peers of one host', 'coordinator', false, 33],
    ['workers of one host that have a lease', 'coordinator', true, 132],
    ['coordinators that have paid a worker', 'worker', true, 33]
  ] as const)('throttle messages from %s', async (_, role, areKnown, frames) => {
    const [a, peer] = [await startNode({ role, profile: 'open', isKnown: () => areKnown }), await rawPeer()]
    const [stream, start] = [await greet(peer, a), performance.now()]
    const frame = framed(peer.frame(Array.from({ length: 2000 }, () => commitAck)))
    for (let i = 0; i < frames; i++) stream.send(frame.sublist())
    await until(() => countOf(a) === 2000 * frames)
    expect(performance.now() - start).toBeGreaterThan(2000)
  })

  it('throttle heartbeats that list thousands of tasks', async () => {
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    const stream = await greet(peer, a)
    const live = Array.from({ length: 8000 }, (_, chunk) => ({ jobId: 'j-aaaaaaaaaaaaaaaa', chunk, epoch: 1 }))
    const frame = framed(peer.frame([{ heartbeat: { live, sentAtMs: 1 } }]))
    const start = performance.now()
    for (let i = 0; i < 9; i++) stream.send(frame.sublist())
    await until(() => a.frames.length === 9)
    expect(performance.now() - start).toBeGreaterThan(2000)
  })

  it('persist across successive control streams', async () => {
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    const start = performance.now()
    const frame = framed(peer.frame(Array.from({ length: 2000 }, () => commitAck)))
    for (let i = 1; i <= 33; i++) {
      const stream = await greet(peer, a)
      stream.send(frame.sublist())
      await until(() => countOf(a) === 2000 * i)
    }
    expect(performance.now() - start).toBeGreaterThan(2000)
  })

  it('throttle repeated Hellos', async () => {
    const [a, peer] = [await startNode({ role: 'coordinator', profile: 'open' }), await rawPeer()]
    const start = performance.now()
    for (let i = 1; i <= 60; i++) {
      await greet(peer, a)
      await until(() => a.ups.length === i)
    }
    expect(performance.now() - start).toBeGreaterThan(1500)
  })

  it('keep the event loop responsive under unauthorized blob requests', async () => {
    const a = await startNode({ role: 'coordinator', profile: 'open', authorize: () => false })
    const peer = await rawPeer()
    const stream = await (await peer.node.dial(multiaddr(a.address))).newStream(BLOB_PROTOCOL)
    const QUESTIONS = 4000
    const question = framed(BlobRequest.encode({ sha256: randomBytes(32), offset: 0, length: 1 })).subarray()
    const answers = new StreamReader(stream)
    let [last, longest] = [performance.now(), 0]
    let cpu = process.cpuUsage()
    const timer = setInterval(() => {
      const now = performance.now()
      // Cap by CPU time, so that waiting for a core does not count.
      const { user, system } = process.cpuUsage(cpu)
      longest = Math.max(longest, Math.min(now - last, (user + system) / 1000))
      cpu = process.cpuUsage()
      last = now
    }, 1)
    stream.send(Buffer.concat(Array.from({ length: QUESTIONS }, () => question)))
    for (let i = 0; i < QUESTIONS; i++) await answers.readMessage(256)
    clearInterval(timer)
    expect(longest).toBeLessThan(300)
  })
})

describe('untrusted peers cannot exhaust memory', () => {
  it('with a frame of gigabytes', async () => {
    const { a, b } = await startPair()
    const peer = await rawPeer()
    await greet(peer, a)
    await until(() => a.transport.peers().includes(peer.peerId))
    yamuxOf(peer).maConn.send(yamuxHeader(1, 4e9))
    await until(() => peer.node.getConnections().length === 0)
    expect(b.transport.peers()).toEqual([a.transport.self])
  })

  it('with single bytes that pin large packets', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const stream = await greet(peer, a)
    await until(() => a.transport.peers().includes(peer.peerId))
    stream.send(varint.encode(256 * 1024))
    const before = process.memoryUsage().arrayBuffers
    const [PACKETS, FILLING] = [5000, 60_000]
    const id = Number((stream as unknown as { streamId: number }).streamId)
    const packet = Buffer.concat([
      yamuxHeader(id, 1),
      Buffer.alloc(1),
      yamuxHeader(9999, FILLING),
      Buffer.alloc(FILLING)
    ])
    const { maConn } = yamuxOf(peer)
    for (let i = 0; i < PACKETS; i++)
      if (!maConn.send(packet)) await new Promise(resolve => maConn.addEventListener('drain', resolve, { once: true }))
    // The pong arrives after everything before it was read.
    await yamuxOf(peer).ping()
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan((PACKETS * FILLING) / 3)
  })

  it('with single bytes on a paused stream', async () => {
    const blobs = await openBlobStore(await tempDir())
    const { sha256 } = await blobs.put(randomBytes(2 ** 20))
    const a = await startNode({ role: 'coordinator', blobs })
    const peer = await rawPeer()
    const stream = await (await peer.node.dial(multiaddr(a.address))).newStream(BLOB_PROTOCOL)
    stream.pause()
    const request = { sha256: Buffer.from(sha256, 'hex'), offset: 0, length: 2 ** 20 }
    // The response blocks on this side, so later input is buffered.
    stream.send(framed(BlobRequest.encode(request)))
    stream.send(new Uint8Array(80_000))
    const muxer = yamuxOf(peer)
    await muxer.ping()
    const byte = Buffer.concat([
      yamuxHeader(Number((stream as unknown as { streamId: number }).streamId), 1),
      Buffer.of(0)
    ])
    const bytes = Buffer.concat(Array.from({ length: 4000 }, () => byte))
    for (let i = 0; i < 5; i++) muxer.maConn.send(bytes)
    await until(() => stream.status === 'reset')
    await a.transport.close()
    await blobs.close()
  })

  it('with blob streams that they do not read', async () => {
    const [PEERS, STREAMS, MIB] = [10, 8, 2 ** 20]
    const blobs = await openBlobStore(await tempDir())
    const { sha256 } = await blobs.put(randomBytes(2 * MIB))
    const a = await startNode({ role: 'coordinator', blobs })
    const peers = await Promise.all(Array.from({ length: PEERS }, rawPeer))
    const before = process.memoryUsage().arrayBuffers
    const answers = await Promise.all(
      peers.map(async peer => {
        const connection = await peer.node.dial(multiaddr(a.address))
        return await Promise.all(
          Array.from({ length: STREAMS }, async () => {
            const stream = await connection.newStream(BLOB_PROTOCOL)
            // Request one byte, so that this side uses no memory.
            stream.send(framed(BlobRequest.encode({ sha256: Buffer.from(sha256, 'hex'), offset: 0, length: 1 })))
            return await new StreamReader(stream, 1024).readMessage(256)
          })
        )
      })
    )
    expect(answers.flat().filter(answer => answer !== undefined)).toHaveLength(PEERS * STREAMS)
    // Without a shared budget, each stream would read 1 MiB ahead.
    expect((process.memoryUsage().arrayBuffers - before) / MIB).toBeLessThan(60)
    await a.transport.close()
    await blobs.close()
  })

  it('by faking latency to grow the receive window', async () => {
    const [WINDOW, PONG_MS] = [256 * 1024, 300]
    const a = await startNode({ role: 'coordinator', authorize: () => false })
    const peer = await rawPeer()
    const connection = await peer.node.dial(multiaddr(a.address))
    const muxer = yamuxOf(peer)
    const pong = muxer.handlePing.bind(muxer)
    const isSlow = new Promise<void>(resolve => {
      muxer.handlePing = head => {
        setTimeout(() => resolve(pong(head)), PONG_MS)
      }
    })
    await isSlow
    const stream = await connection.newStream(BLOB_PROTOCOL)
    const answers = new StreamReader(stream)
    const UNKNOWN = Buffer.concat([Uint8Array.of(0x7a, 200, 1), Buffer.alloc(200)])
    const question = Buffer.concat([BlobRequest.encode({ sha256: randomBytes(32), offset: 0, length: 1 }), UNKNOWN])
    const QUESTIONS = 2500
    stream.send(Buffer.concat(Array.from({ length: QUESTIONS }, () => framed(question).subarray())))
    for (let i = 0; i < QUESTIONS; i++) await answers.readMessage(256)
    await muxer.ping()
    expect((stream as unknown as { sendWindowCapacity: number }).sendWindowCapacity).toBeLessThanOrEqual(WINDOW)
  })

  it('with data after the last allowed ping', async () => {
    const [a, peer] = [await rawPeer(), await rawPeer()]
    const [PING, MORE] = ['/ipfs/ping/1.0.0', 100_000]
    const stream = await peer.node.dialProtocol(a.node.getMultiaddrs(), PING)
    stream.send(new Uint8Array(32 * MAX_PINGS_PER_STREAM))
    await new StreamReader(stream).readExactly(32 * MAX_PINGS_PER_STREAM)
    await until(() => stream.remoteWriteStatus === 'closed')
    for (let i = 0; i < 2; i++) {
      stream.send(new Uint8Array(MORE))
      await yamuxOf(peer).ping()
    }
    const streams = a.node.getConnections().flatMap(({ streams: all }) => all)
    expect(streams.filter(({ protocol }) => protocol === PING)).toHaveLength(1)
    expect(streams.reduce((sum, { readBufferLength }) => sum + readBufferLength, 0)).toBe(0)
  })

  it('with pings whose responses they do not read', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    await stopReading(peer, a)
    const pings = Buffer.concat(Array.from({ length: 10_000 }, () => yamuxHeader(0, 1, FRAME.ping, 1)))
    for (let i = 0; i < 12; i++) yamuxOf(peer).maConn.send(pings)
    await until(() => a.downs.length === 1)
  })

  it.each([
    ['short', 1, 260_000, { heartbeatAck: { unknown: [], ttlMs: 1, sentAtMs: 0 } }],
    ['long', 9, 135, { log: { attempt: commitAck.commitAck?.attempt, stream: 'stdout', text: 'x'.repeat(60_000) } }]
  ])('with %s messages queued for them', async (_, peers, messages, message: Message) => {
    const a = await startNode({ role: 'coordinator', profile: 'open' })
    const slow = await Promise.all(Array.from({ length: peers }, rawPeer))
    for (const peer of slow) (await greet(peer, a)).pause()
    const honest = await startNode({ peers: [a.address] })
    await until(() => a.ups.length === peers + 1)
    for (const { peerId } of slow) for (let i = 0; i < messages; i++) a.transport.send(peerId, message)
    expect(a.transport.send(honest.transport.self, commitAck)).toBe(true)
    await until(() => messagesOf(honest).length === 1 && a.downs.length > 0, 9000)
    expect(a.downs.map(({ peer }) => peer)).toEqual([slow[0]?.peerId])
  })

  it('with addresses of one peer', async () => {
    const { node } = await rawPeer()
    const { peerId } = (await rawPeer()).node
    const addresses = (host: number) =>
      Array.from({ length: 1000 }, (_, i) => multiaddr(`/ip4/192.0.2.${host}/tcp/${i + 1}`))
    await node.peerStore.merge(peerId, { multiaddrs: addresses(1) })
    expect((await node.peerStore.get(peerId)).addresses).toHaveLength(32)
    for (let host = 2; host < 30; host++) await node.peerStore.merge(peerId, { multiaddrs: addresses(host) })
    const kept = (await node.peerStore.get(peerId)).addresses.map(it => it.multiaddr.toString())
    expect(kept).toContain('/ip4/192.0.2.29/tcp/1')
    expect(kept.length).toBeLessThan(100)
    await node.peerStore.patch(peerId, { protocols: Array.from({ length: 2000 }, (_, i) => `/${i}`) })
    expect((await node.peerStore.get(peerId)).protocols.length).toBeLessThan(100)
  })

  it('with peer id churn', async () => {
    const { node } = await rawPeer()
    const [KEPT, MORE] = [4096, 50]
    const seen = { multiaddrs: [multiaddr('/ip4/192.0.2.1/tcp/4600')] }
    for (let i = 0; i < KEPT + MORE; i++)
      // A random hash is a valid peer id.
      await node.peerStore.save(peerIdFromMultihash(createDigest(SHA2_256, randomBytes(32))), seen)
    expect(await node.peerStore.all()).toHaveLength(KEPT)
  })
})
