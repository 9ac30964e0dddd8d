import { connect } from 'node:net'
import { publicKeyToProtobuf } from '@libp2p/crypto/keys'
import type { Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { base58btc } from 'multiformats/bases/base58'
import * as varint from 'uint8-varint'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { yamuxOf, FRAME, yamuxHeader, sendEncrypted, stopReading } from '../support/carrier.ts'
import { startNode, until } from '../support/nodes.ts'
import { greet, type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { field, LONG_ID } from '../support/wire.ts'

describe('libp2p protocols under attack', () => {
  const line = (text: string): Buffer => Buffer.from(`${String.fromCharCode(text.length + 1)}${text}\n`)
  const header = line('/multistream/1.0.0')
  const ENDLESS_LENGTH = Buffer.alloc(5, 0x80)

  it.each([
    ['an endless name', ENDLESS_LENGTH],
    ['the name of another encryption', line('/none')]
  ])('closes a connection that sends %s before the handshake', async (_, name) => {
    const a = await startNode()
    const port = Number(multiaddr(a.address).getComponents()[1]?.value)
    const socket = connect(port, '127.0.0.1').on('error', () => undefined)
    socket.write(Buffer.concat([header, name]))
    await until(() => socket.destroyed, 3000)
  })

  it.each([
    ['an endless name', ENDLESS_LENGTH],
    ['many names', Buffer.concat(Array.from({ length: 9 }, () => line('/none')))],
    ['an endless message', Buffer.concat([line('/ipfs/id/push/1.0.0'), ENDLESS_LENGTH])]
  ])('resets a stream that sends %s', async (_, lines) => {
    const [STREAM, SYN, RESET] = [1001, 1, 8]
    const a = await startNode({ role: 'coordinator', dht: true })
    const peer = await rawPeer()
    await greet(peer, a)
    const muxer = yamuxOf(peer)
    const handle = muxer.handleStreamMessage.bind(muxer)
    let isReset = false
    muxer.handleStreamMessage = frame => {
      const { streamID, flag } = frame.header
      if (streamID === STREAM && (flag & RESET) !== 0) isReset = true
      handle(frame)
    }
    const begin = Buffer.concat([header, lines])
    muxer.maConn.send(Buffer.concat([yamuxHeader(STREAM, begin.length, FRAME.data, SYN), begin]))
    await until(() => isReset, 3000)
  })

  it.each([
    ['streams that it opens and resets', (i: number) => [FRAME.window, 1001 + 2 * i] as const],
    ['connection pings', () => [FRAME.ping, 0] as const]
  ])('disconnects a peer after thousands of %s', async (_, frame) => {
    const [SYN, RESET] = [1, 8]
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    await greet(peer, a)
    Object.assign(yamuxOf(peer), { handlePing: () => undefined })
    const frames = Array.from({ length: 2000 }, (__, i) => {
      const [type, stream] = frame(i)
      return [yamuxHeader(stream, 0, type, SYN), ...(stream === 0 ? [] : [yamuxHeader(stream, 0, type, RESET)])]
    })
    // Freeze the clock, or a busy machine would read too slowly to reach the rate limit.
    const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    onTestFinished(() => clock.mockRestore())
    yamuxOf(peer).maConn.send(Buffer.concat(frames.flat()))
    await until(() => peer.node.getConnections().length === 0)
  })

  /** Identify pushes full of two-character protocol names, on `streams` streams. */
  function namesOfProtocols(streams: number): readonly Buffer[] {
    const [SYN, NAMES, MESSAGES] = [1, 2000, 8]
    const names = Buffer.concat(Array.from({ length: NAMES }, (_, i) => Buffer.from([0x1a, 2, i & 0x7f, i >> 7])))
    const said = Buffer.concat(Array.from({ length: MESSAGES }, () => framed(names).subarray()))
    const content = Buffer.concat([header, line('/ipfs/id/push/1.0.0'), said])
    return Array.from({ length: streams }, (_, i) =>
      Buffer.concat([yamuxHeader(1001 + 2 * i, content.length, FRAME.data, SYN), content])
    )
  }

  it.each([
    ['empty packets', (peer: RawPeer) => sendEncrypted(peer, Buffer.alloc(0), 100_000)],
    ['empty frames', (peer: RawPeer) => sendEncrypted(peer, Buffer.alloc(48_000, yamuxHeader(1, 0)), 60)],
    ['protocol names', (peer: RawPeer) => yamuxOf(peer).maConn.send(Buffer.concat(namesOfProtocols(60)))]
  ])('throttles a flood of %s without affecting peers at the same address', async (_, flood) => {
    const a = await startNode({ role: 'coordinator', profile: 'open' })
    const [peer, other] = [await rawPeer(), await rawPeer()]
    for (const each of [other, peer]) await greet(each, a)
    await until(() => a.ups.length === 2)
    // Freeze the clock, or a busy machine would read too slowly to reach the rate limit.
    const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    const before = a.transport.traffic()
    flood(peer)
    try {
      await until(() => a.transport.traffic() - before > 400_000)
      const [connection] = other.node.getConnections()
      for (let i = 0; i < 3; i++) await other.node.services.ping.ping(connection!.remotePeer)
      expect(a.transport.traffic() - before).toBeLessThan(1_600_000)
      expect(a.downs).toEqual([])
    } finally {
      clock.mockRestore()
    }
  })

  it('disconnects a peer that sends zero-length packets', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    await greet(peer, a)
    const { stream } = yamuxOf(peer).maConn as unknown as { readonly stream: Stream }
    stream.send(Buffer.alloc(1000))
    await until(() => peer.node.getConnections().length === 0, 8000)
  })

  it('keeps a busy honest peer that shares the address of an attacker', async () => {
    const a = await startNode({ role: 'coordinator', profile: 'open' })
    const refs = await Promise.all(Array.from({ length: 40 }, async (_, i) => await a.blobs.put(Buffer.from(`${i}`))))
    const [peer, worker] = [await rawPeer(), await startNode({ peers: [a.address] })]
    await greet(peer, a)
    await until(() => a.ups.length === 2)
    Object.assign(yamuxOf(peer), { handlePing: () => undefined })
    yamuxOf(peer).maConn.send(Buffer.concat(Array.from({ length: 2000 }, () => yamuxHeader(0, 0, FRAME.ping, 1))))
    await until(() => a.downs.length === 1)
    await Promise.all(
      refs.map(async ref => await worker.transport.fetch(a.transport.self, ref, worker.blobs, deadline(30_000)))
    )
    expect(a.downs).toMatchObject([{ peer: peer.peerId }])
  })

  it('allows an honest peer many streams', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const { remotePeer } = await peer.node.dial(multiaddr(a.address))
    await peer.node.services.ping.ping(remotePeer)
    await Promise.all(Array.from({ length: 40 }, () => yamuxOf(peer).createStream()))
    expect(await peer.node.services.ping.ping(remotePeer)).toBeGreaterThan(0)
  })

  it('survives a wrong ping response on a congested connection', async () => {
    let aheadMs = 0
    const a = await startNode({ role: 'coordinator', clock: { now: () => Date.now() + aheadMs } })
    const peer = await rawPeer()
    await peer.node.dial(multiaddr(a.address))
    const muxer = yamuxOf(peer)
    const handle = muxer.handleStreamMessage.bind(muxer)
    let pinged = 0
    muxer.handleStreamMessage = frame => {
      const { streamID } = frame.header
      if (Buffer.from(frame.data?.subarray() ?? []).includes('/ipfs/ping/')) pinged = streamID
      if (streamID !== pinged) handle(frame)
    }
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    // Make the peer appear idle.
    aheadMs = 60_000
    await until(() => pinged !== 0)
    const readOn = await stopReading(peer, a)
    const answer = Buffer.concat([header, line('/ipfs/ping/1.0.0'), Buffer.alloc(32)])
    const before = a.transport.traffic()
    muxer.maConn.send(Buffer.concat([yamuxHeader(pinged, answer.length), answer]))
    await until(() => a.transport.traffic() > before)
    readOn()
    // An unhandled error here would crash a node and fails the test run.
    await startNode({ peers: [a.address] })
    await until(() => a.ups.length === 2)
  })

  /** Acts as a relay that advertises an address without a host. Returns a getter for its request count. */
  async function serveAsRelay({ node }: RawPeer): Promise<() => number> {
    const [IS_STATUS, OK, EXPIRES] = [Uint8Array.of(0x08, 2), Uint8Array.of(0x28, 100), Uint8Array.of(0x08)]
    const end = varint.encode(Math.floor(Date.now() / 1000) + 3600)
    const reservation = Buffer.concat([EXPIRES, end, ...field(2, multiaddr('/memory/1').bytes)])
    let asked = 0
    await node.handle('/libp2p/circuit/relay/0.2.0/hop', stream => {
      asked++
      stream.send(framed(Buffer.concat([IS_STATUS, ...field(3, reservation), OK])))
    })
    return () => asked
  }

  it('rejects a self-appointed relay', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const asked = await serveAsRelay(peer)
    const connection = await peer.node.dial(multiaddr(a.address))
    const stream = await connection.newStream('/libp2p/circuit/relay/0.2.0/stop')
    await until(() => stream.status === 'reset', 3000)
    expect(asked()).toBe(0)
  })

  it('survives a relay address without a host', async () => {
    const peer = await rawPeer()
    await serveAsRelay(peer)
    const a = await startNode({ role: 'coordinator', listen: [], peers: peer.node.getMultiaddrs().map(String) })
    await until(() => a.transport.reachability().relay?.peer === peer.peerId)
    // An unhandled error here would crash a node and fails the test run.
    for (const connection of peer.node.getConnections()) connection.abort(new Error('gone'))
    await until(() => a.transport.reachability().relay === undefined)
  })

  it.each([
    ['an invalid peer', multiaddr('/ip4/127.0.0.1/tcp/1/p2p/1abc').bytes],
    ['a name that grows too long as a text', Buffer.concat([Uint8Array.of(53, 100), Buffer.alloc(100, 0xff)])]
  ])('survives a reservation renewal whose address contains %s', async (_, address) => {
    const [IS_STATUS, OK, EXPIRES] = [Uint8Array.of(0x08, 2), Uint8Array.of(0x28, 100), Uint8Array.of(0x08)]
    const peer = await rawPeer()
    const limits = vi.spyOn(LIMITS as { relayReservationMs: number }, 'relayReservationMs', 'get').mockReturnValue(1200)
    onTestFinished(() => limits.mockRestore())
    let asked = 0
    await peer.node.handle('/libp2p/circuit/relay/0.2.0/hop', stream => {
      const reservation = Buffer.concat([EXPIRES, varint.encode(1), ...(asked++ === 0 ? [] : field(2, address))])
      stream.send(framed(Buffer.concat([IS_STATUS, ...field(3, reservation), OK])))
    })
    const a = await startNode({ role: 'coordinator', listen: [], peers: peer.node.getMultiaddrs().map(String) })
    // An unhandled error here would crash a node and fails the test run.
    await until(() => asked > 2)
    expect(a.transport.addresses()).toEqual([expect.stringContaining(`/p2p/${peer.peerId}/p2p-circuit`)])
  })

  it('survives a relay that sends data with its FIN', async () => {
    const [relay, peer] = [await rawPeer(), await rawPeer()]
    const port = Number(peer.node.getMultiaddrs()[0]?.getComponents()[1]?.value)
    const [IS_STATUS, OK, FIN] = [Uint8Array.of(0x08, 2), Uint8Array.of(0x28, 100), 4]
    let endNext = (): void => undefined
    await relay.node.handle('/libp2p/circuit/relay/0.2.0/hop', stream => {
      const socket = connect(port, '127.0.0.1')
      let isAsked = false
      stream.addEventListener('message', ({ data }) => {
        if (isAsked) socket.write(data.subarray())
        else stream.send(framed(Buffer.concat([IS_STATUS, OK])))
        isAsked = true
      })
      // Depending on timing, the node may close gracefully, which only half-closes the stream.
      for (const end of ['close', 'remoteCloseWrite'] as const) stream.addEventListener(end, () => socket.destroy())
      socket.on('data', (data: Buffer) => {
        if (stream.status === 'open') stream.send(data)
      })
      endNext = () => Object.assign(stream, { getSendFlags: () => FIN })
    })
    const [address] = relay.node.getMultiaddrs()
    const a = await startNode({ listen: [], peers: [`${String(address)}/p2p-circuit/p2p/${peer.peerId}`] })
    await until(() => a.log.some(({ about, text }) => about['peer'] === peer.peerId && text.startsWith('no control')))
    const [connection] = peer.node.getConnections()
    endNext()
    // An unhandled error here would crash a node and fails the test run.
    yamuxOf(peer).maConn.send(Buffer.alloc(12, 0xff))
    await until(() => connection?.status !== 'open')
  })

  it('does not advertise a forged observed address', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const { publicKey } = peer.node.peerId
    if (publicKey === undefined) expect.fail()
    const observed = multiaddr('/ip4/1.2.3.4/tcp/1/ws')
    let asked = 0
    await peer.node.unhandle('/ipfs/id/1.0.0')
    await peer.node.handle('/ipfs/id/1.0.0', async stream => {
      stream.send(framed(Buffer.concat([...field(1, publicKeyToProtobuf(publicKey)), ...field(4, observed.bytes)])))
      await stream.close()
      asked++
    })
    await greet(peer, a)
    await until(() => asked === 1 && a.ups.length === 1)
    for (let i = 0; i < 3; i++) await peer.node.services.ping.ping(multiaddr(a.address))
    expect(a.transport.addresses().filter(address => address.includes('1.2.3.4'))).toEqual([])
  })

  /** Sends CONNECT with an oversized peer id. Returns the byte length of the longest id that was base58-encoded. */
  async function longestAfterConnect(stream: Stream, type: number): Promise<number> {
    const encode = vi.spyOn(base58btc, 'encode')
    onTestFinished(() => encode.mockRestore())
    const reader = new StreamReader(stream)
    stream.send(framed(Buffer.concat([Uint8Array.of(0x08, type), ...field(2, Buffer.concat(field(1, LONG_ID)))])))
    await reader.readMessage(100, deadline(60_000))
    return Math.max(0, ...encode.mock.calls.map(([bytes]) => bytes.length))
  }

  it('does not encode an oversized peer id in a hop request', async () => {
    const [relay, peer] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const stream = await peer.node.dialProtocol(relay.node.getMultiaddrs(), '/libp2p/circuit/relay/0.2.0/hop')
    expect(await longestAfterConnect(stream, 1)).toBeLessThan(100)
  })

  it('does not encode an oversized peer id in a stop request', async () => {
    const peer = await rawPeer()
    await serveAsRelay(peer)
    const a = await startNode({ role: 'coordinator', listen: [], peers: peer.node.getMultiaddrs().map(String) })
    await until(() => a.transport.reachability().relay?.peer === peer.peerId)
    const stream = await peer.node.getConnections()[0]!.newStream('/libp2p/circuit/relay/0.2.0/stop')
    expect(await longestAfterConnect(stream, 0)).toBeLessThan(100)
  })

  it('rejects a relay message of several megabytes', async () => {
    const [relay, peer] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const stream = await peer.node.dialProtocol(relay.node.getMultiaddrs(), '/libp2p/circuit/relay/0.2.0/hop')
    stream.send(varint.encode(4_000_000))
    await until(() => stream.status === 'reset', 3000)
  })

  describe('streams that libp2p buffers but never reads', () => {
    const [HOP, STOP] = ['/libp2p/circuit/relay/0.2.0/hop', '/libp2p/circuit/relay/0.2.0/stop']
    const RESERVE = framed(Uint8Array.of(0x08, 0))
    const REFUSED = framed(Uint8Array.of(0x08, 1, 0x20, 0xca, 0x01))
    const connect = ({ node }: RawPeer) =>
      framed(
        Buffer.concat([Uint8Array.of(0x08, 1), ...field(2, Buffer.concat(field(1, node.peerId.toMultihash().bytes)))])
      )

    async function open(peer: RawPeer, to: RawPeer, protocol: string): Promise<Stream> {
      const connection = await peer.node.dial(to.node.getMultiaddrs())
      // Only one identify stream is allowed at a time, and each connection starts with one.
      await peer.node.services.ping.ping(to.node.peerId)
      await until(() => to.node.getConnections(peer.node.peerId)[0]?.streams.length === 0)
      return await connection.newStream(protocol)
    }

    /** A stream that the relay opens to a peer with a reservation. */
    async function stopStream(relay: RawPeer, peer: RawPeer): Promise<Stream> {
      const stop = Promise.withResolvers<Stream>()
      await peer.node.unhandle(STOP)
      await peer.node.handle(STOP, stream => stop.resolve(stream))
      const hop = await open(peer, relay, HOP)
      hop.send(RESERVE)
      await until(() => hop.remoteWriteStatus === 'closed')
      ;(await open(await rawPeer(), relay, HOP)).send(connect(peer))
      return await stop.promise
    }

    it.each([
      ['an identify request', async (relay: RawPeer, peer: RawPeer) => await open(peer, relay, '/ipfs/id/1.0.0')],
      [
        'a request that a relay rejects',
        async (relay: RawPeer, peer: RawPeer) => {
          const stream = await open(peer, relay, HOP)
          stream.send(connect(peer))
          return stream
        }
      ],
      [
        'a refusal to a relay',
        async (relay: RawPeer, peer: RawPeer) => {
          const stream = await stopStream(relay, peer)
          stream.send(REFUSED)
          return stream
        }
      ]
    ])('are reset on data that follows %s', async (_, begin) => {
      const stream = await begin(await rawPeer({ serveRelay: true }), await rawPeer())
      stream.send(Buffer.concat(Array.from({ length: 12 }, () => framed(new Uint8Array(8000)).subarray())))
      await until(() => stream.status === 'reset', 2000)
    })

    it('time out if the peer never closes them', async () => {
      const timers = vi.spyOn(globalThis, 'setTimeout')
      const stream = await open(await rawPeer(), await rawPeer(), '/ipfs/id/1.0.0')
      await until(() => stream.remoteWriteStatus === 'closed')
      for (const [run, ms] of timers.mock.calls) if (ms === 60_000) run()
      await until(() => stream.status !== 'open', 8000)
    })
  })
})
