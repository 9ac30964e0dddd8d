import { connect } from 'node:net'
import { generateKeyPair, publicKeyToProtobuf } from '@libp2p/crypto/keys'
import type { PeerId, Stream } from '@libp2p/interface'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { base58btc } from 'multiformats/bases/base58'
import { CID } from 'multiformats/cid'
import * as varint from 'uint8-varint'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createNode } from '../../src/network/node.ts'
import { framed, StreamReader } from '../../src/network/stream-io.ts'
import { Traffic } from '../../src/network/traffic.ts'
import { deadline } from '../../src/util/deadline.ts'
import { carrier, FRAME, frameHead, sendEncrypted, stopReading } from './support/carrier.ts'
import { startNode, until } from './support/nodes.ts'
import { greet, type RawPeer, rawPeer } from './support/raw-peer.ts'

/** What a node of the DHT keeps. */
interface Providers {
  readonly addProvider: (cid: CID, provider: PeerId) => Promise<void>
  readonly getProviders: (cid: CID) => Promise<readonly PeerId[]>
  readonly loadProviders: (cid: CID) => Promise<{ readonly size: number }>
}

/** What asks other nodes of the DHT. */
interface Asking {
  readonly sendRequest: (to: PeerId, question: object, options: object) => AsyncIterable<{ readonly name: string }>
}

describe('strangers cannot end or stop a node by the protocols of libp2p', () => {
  /** of a protobuf message */
  const field = (id: number, bytes: Uint8Array): Uint8Array[] => [
    varint.encode((id << 3) | 2),
    varint.encode(bytes.length),
    bytes
  ]

  const line = (text: string): Buffer => Buffer.from(`${String.fromCharCode(text.length + 1)}${text}\n`)
  const header = line('/multistream/1.0.0')
  const ENDLESS_LENGTH = Buffer.alloc(5, 0x80)

  it.each([
    ['a name without end', ENDLESS_LENGTH],
    ['the name of another encryption', line('/none')]
  ])('without a key, by %s', async (_, name) => {
    const a = await startNode()
    const port = Number(multiaddr(a.address).getComponents()[1]?.value)
    const socket = connect(port, '127.0.0.1').on('error', () => undefined)
    socket.write(Buffer.concat([header, name]))
    await until(() => socket.destroyed, 3000)
  })

  it.each([
    ['a name without end', ENDLESS_LENGTH],
    ['many names', Buffer.concat(Array.from({ length: 9 }, () => line('/none')))],
    ['a message without end', Buffer.concat([line('/ipfs/id/push/1.0.0'), ENDLESS_LENGTH])]
  ])('with %s on a stream', async (_, lines) => {
    const [STREAM, SYN, RESET] = [1001, 1, 8]
    const a = await startNode({ role: 'coordinator', dht: true })
    const peer = await rawPeer()
    await greet(peer, a)
    const muxer = carrier(peer)
    const handle = muxer.handleStreamMessage.bind(muxer)
    let isReset = false
    muxer.handleStreamMessage = frame => {
      const { streamID, flag } = frame.header
      if (streamID === STREAM && (flag & RESET) !== 0) isReset = true
      handle(frame)
    }
    const begin = Buffer.concat([header, lines])
    muxer.maConn.send(Buffer.concat([frameHead(STREAM, begin.length, FRAME.data, SYN), begin]))
    await until(() => isReset, 3000)
  })

  it.each([
    ['streams that it opens and resets', (i: number) => [FRAME.window, 1001 + 2 * i] as const],
    ['pings of the connection', () => [FRAME.ping, 0] as const]
  ])('with thousands of %s', async (_, frame) => {
    const [SYN, RESET] = [1, 8]
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    await greet(peer, a)
    Object.assign(carrier(peer), { handlePing: () => undefined })
    const frames = Array.from({ length: 2000 }, (__, i) => {
      const [type, stream] = frame(i)
      return [frameHead(stream, 0, type, SYN), ...(stream === 0 ? [] : [frameHead(stream, 0, type, RESET)])]
    })
    carrier(peer).maConn.send(Buffer.concat(frames.flat()))
    await until(() => peer.node.getConnections().length === 0, 3000)
  })

  /** What a peer says of itself, on so many streams: each name is two letters. */
  function namesOfProtocols(streams: number): readonly Buffer[] {
    const [SYN, NAMES, MESSAGES] = [1, 2000, 8]
    const names = Buffer.concat(Array.from({ length: NAMES }, (_, i) => Buffer.from([0x1a, 2, i & 0x7f, i >> 7])))
    const said = Buffer.concat(Array.from({ length: MESSAGES }, () => framed(names).subarray()))
    const content = Buffer.concat([header, line('/ipfs/id/push/1.0.0'), said])
    return Array.from({ length: streams }, (_, i) =>
      Buffer.concat([frameHead(1001 + 2 * i, content.length, FRAME.data, SYN), content])
    )
  }

  it.each([
    ['packets of nothing', (peer: RawPeer) => sendEncrypted(peer, Buffer.alloc(0), 100_000)],
    ['frames of nothing', (peer: RawPeer) => sendEncrypted(peer, Buffer.alloc(48_000, frameHead(1, 0)), 60)],
    ['names of protocols', (peer: RawPeer) => carrier(peer).maConn.send(Buffer.concat(namesOfProtocols(60)))]
  ])('with any number of %s, which cost others at its address nothing', async (_, flood) => {
    const a = await startNode({ role: 'coordinator', profile: 'open' })
    const [peer, other] = [await rawPeer(), await rawPeer()]
    for (const each of [other, peer]) await greet(each, a)
    await until(() => a.ups.length === 2)
    // a busy machine reads so slowly that it never is too much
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

  it('nor have others at its address cut off that fetch much at once', async () => {
    const a = await startNode({ role: 'coordinator', profile: 'open' })
    const refs = await Promise.all(Array.from({ length: 40 }, async (_, i) => await a.blobs.put(Buffer.from(`${i}`))))
    const [peer, worker] = [await rawPeer(), await startNode({ peers: [a.address] })]
    await greet(peer, a)
    await until(() => a.ups.length === 2)
    Object.assign(carrier(peer), { handlePing: () => undefined })
    carrier(peer).maConn.send(Buffer.concat(Array.from({ length: 2000 }, () => frameHead(0, 0, FRAME.ping, 1))))
    await until(() => a.downs.length === 1)
    await Promise.all(
      refs.map(async ref => await worker.transport.fetch(a.transport.self, ref, worker.blobs, deadline(30_000)))
    )
    expect(a.downs).toMatchObject([{ peer: peer.peerId }])
  })

  it('but one that needs many streams has them', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const { remotePeer } = await peer.node.dial(multiaddr(a.address))
    await peer.node.services.ping.ping(remotePeer)
    await Promise.all(Array.from({ length: 40 }, () => carrier(peer).createStream()))
    expect(await peer.node.services.ping.ping(remotePeer)).toBeGreaterThan(0)
  })

  it('with a wrong answer to a ping, on a connection that is full', async () => {
    let aheadMs = 0
    const a = await startNode({ role: 'coordinator', clock: { now: () => Date.now() + aheadMs } })
    const peer = await rawPeer()
    await peer.node.dial(multiaddr(a.address))
    const muxer = carrier(peer)
    const handle = muxer.handleStreamMessage.bind(muxer)
    let pinged = 0
    muxer.handleStreamMessage = frame => {
      const { streamID } = frame.header
      if (Buffer.from(frame.data?.subarray() ?? []).includes('/ipfs/ping/')) pinged = streamID
      if (streamID !== pinged) handle(frame)
    }
    await greet(peer, a)
    await until(() => a.ups.length === 1)
    // it has said nothing for a while
    aheadMs = 60_000
    await until(() => pinged !== 0)
    const readOn = await stopReading(peer, a)
    const answer = Buffer.concat([header, line('/ipfs/ping/1.0.0'), Buffer.alloc(32)])
    const before = a.transport.traffic()
    muxer.maConn.send(Buffer.concat([frameHead(pinged, answer.length), answer]))
    await until(() => a.transport.traffic() > before)
    readOn()
    // an error that nothing handles would end the process, and fails this run
    await startNode({ peers: [a.address] })
    await until(() => a.ups.length === 2)
  })

  /** Serves as a relay that gives an address without a host, among good ones. Returns how often it was asked. */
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

  it('as a relay that it did not choose', async () => {
    const a = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const asked = await serveAsRelay(peer)
    const connection = await peer.node.dial(multiaddr(a.address))
    const stream = await connection.newStream('/libp2p/circuit/relay/0.2.0/stop')
    await until(() => stream.status === 'reset', 3000)
    expect(asked()).toBe(0)
  })

  it('as its relay, with an address that is none', async () => {
    const peer = await rawPeer()
    await serveAsRelay(peer)
    const a = await startNode({ role: 'coordinator', listen: [], peers: peer.node.getMultiaddrs().map(String) })
    await until(() => a.transport.reachability().relay?.peer === peer.peerId, 4000)
    // an error that nothing handles would end the process, and fails this run
    for (const connection of peer.node.getConnections()) connection.abort(new Error('gone'))
    await until(() => a.transport.reachability().relay === undefined)
  })

  it('as the relay of a connection, with an end that has more behind it', async () => {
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
      // the node may also end it as usual, when something else went first: then only its half of the stream ends
      for (const end of ['close', 'remoteCloseWrite'] as const) stream.addEventListener(end, () => socket.destroy())
      socket.on('data', data => {
        if (stream.status === 'open') stream.send(data)
      })
      endNext = () => Object.assign(stream, { getSendFlags: () => FIN })
    })
    const [address] = relay.node.getMultiaddrs()
    const a = await startNode({ listen: [], peers: [`${String(address)}/p2p-circuit/p2p/${peer.peerId}`] })
    await until(() => a.log.some(({ about, text }) => about['peer'] === peer.peerId && text.startsWith('no control')))
    const [connection] = peer.node.getConnections()
    endNext()
    // an error that nothing handles would end the process, and fails this run
    carrier(peer).maConn.send(Buffer.alloc(12, 0xff))
    await until(() => connection?.status !== 'open')
  })

  it('by saying that it has other addresses, which it would ask others to dial instead of its own', async () => {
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

  const [ADD_PROVIDER, GET_PROVIDERS, FIND_NODE] = [2, 3, 4]

  /** What one peer asks another that serves the DHT. */
  function question(type: number, key: Uint8Array, provider: readonly Uint8Array[] = []): Uint8Array {
    const about = provider.length === 0 ? [] : field(9, Buffer.concat(provider))
    return framed(Buffer.concat([Uint8Array.of(0x08, type), ...field(2, key), ...about])).subarray()
  }

  async function dhtServer(): Promise<RawPeer> {
    const server = await rawPeer({ dht: true })
    await server.node.services.dht?.setMode('server')
    return server
  }

  async function askDht(server: RawPeer, peer: RawPeer, ...questions: readonly Uint8Array[]): Promise<Stream> {
    const connection = await peer.node.dial(server.node.getMultiaddrs())
    const stream = await connection.newStream('/nightshift/kad/1.0.0')
    stream.send(Buffer.concat(questions))
    return stream
  }

  /** One that can do something, with these addresses. */
  const provider = ({ node }: RawPeer, addresses: readonly Multiaddr[]): Uint8Array[] => [
    ...field(1, node.peerId.toMultihash().bytes),
    ...addresses.flatMap(({ bytes }) => field(2, bytes))
  ]

  async function answerNames(stream: Stream, { node }: RawPeer): Promise<boolean> {
    const answer = await new StreamReader(stream).readMessage(65_536, deadline(5000))
    return Buffer.from(answer ?? []).includes(Buffer.from(node.peerId.toMultihash().bytes))
  }

  it.each([
    [
      'thousands of addresses',
      (peer: RawPeer) => {
        const addresses = Array.from({ length: 10_000 }, (_, i) => multiaddr(`/ip4/192.0.2.1/tcp/${i + 1}`))
        return [question(ADD_PROVIDER, peer.node.peerId.toCID().bytes, provider(peer, addresses))]
      }
    ],
    [
      'a key as long as a page',
      (peer: RawPeer) => {
        const [CID_OF_TEXT, LENGTH] = [Uint8Array.of(1, 0x55, 0), 4096]
        const key = Buffer.concat([CID_OF_TEXT, varint.encode(LENGTH), Buffer.alloc(LENGTH)])
        return [question(ADD_PROVIDER, key, provider(peer, peer.node.getMultiaddrs()))]
      }
    ],
    [
      'one provider hundreds of times',
      (peer: RawPeer) => {
        const said = field(9, Buffer.concat(provider(peer, peer.node.getMultiaddrs())))
        const about = [Uint8Array.of(0x08, ADD_PROVIDER), ...field(2, peer.node.peerId.toCID().bytes)]
        return [framed(Buffer.concat([...about, ...Array.from({ length: 300 }, () => said).flat()])).subarray()]
      }
    ],
    [
      'many questions at a time',
      ({ node }: RawPeer) => Array.from({ length: 9 }, () => question(GET_PROVIDERS, node.peerId.toCID().bytes))
    ]
  ])('with %s for the DHT', async (_, ask) => {
    const [server, peer] = [await dhtServer(), await rawPeer()]
    const stream = await askDht(server, peer, ...ask(peer))
    await until(() => stream.status === 'reset', 5000)
  })

  it('by an answer of the DHT that names thousands of peers', async () => {
    const [node, peer] = [await dhtServer(), await rawPeer()]
    const answer = async (count: number): Promise<string | undefined> => {
      const named = field(8, Buffer.concat(provider(peer, peer.node.getMultiaddrs())))
      const peers = Array.from({ length: count }, () => named).flat()
      await peer.node.handle('/nightshift/kad/1.0.0', stream => {
        stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...peers])))
      })
      const { network } = node.node.services.dht as unknown as { network: Asking }
      const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
      let last: string | undefined
      for await (const { name } of network.sendRequest(peer.node.peerId, question, {})) last = name
      await peer.node.unhandle('/nightshift/kad/1.0.0')
      return last
    }
    await node.node.dial(peer.node.getMultiaddrs())
    expect([await answer(10), await answer(2000)]).toEqual(['PEER_RESPONSE', 'QUERY_ERROR'])
  })

  /** A hash that names a peer, or a part of an address, with so many bytes. */
  const longPart = (code: number, length: number): Buffer =>
    Buffer.concat([varint.encode(code), varint.encode(length), Buffer.alloc(length, 'a')])
  const [SHA2_256, P2P, DNS] = [0x12, 421, 53]
  const LONG_ID = longPart(SHA2_256, 2000)

  it.each([
    ['an id of thousands of bytes', () => field(1, LONG_ID)],
    ['such an id in an address', (peer: RawPeer) => [...provider(peer, []), ...field(2, longPart(P2P, 2000))]],
    ['such a name in an address', (peer: RawPeer) => [...provider(peer, []), ...field(2, longPart(DNS, 2000))]]
  ])('by an answer of the DHT with %s, which takes time by the square of that', async (_, named) => {
    const [{ node }, peer] = [await dhtServer(), await rawPeer()]
    await peer.node.handle('/nightshift/kad/1.0.0', stream => {
      stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...field(8, Buffer.concat(named(peer)))])))
    })
    await node.dial(peer.node.getMultiaddrs())
    const { network } = node.services.dht as unknown as { network: Asking }
    const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
    let last: string | undefined
    for await (const { name } of network.sendRequest(peer.node.peerId, question, {})) last = name
    expect(last).toBe('QUERY_ERROR')
  })

  /** Sends a request to connect a peer with a long id. Returns the bytes of the longest id that was made a text. */
  async function longestAfterConnect(stream: Stream, type: number): Promise<number> {
    const encode = vi.spyOn(base58btc, 'encode')
    onTestFinished(() => encode.mockRestore())
    const reader = new StreamReader(stream)
    stream.send(framed(Buffer.concat([Uint8Array.of(0x08, type), ...field(2, Buffer.concat(field(1, LONG_ID)))])))
    await reader.readMessage(100, deadline(5000))
    return Math.max(0, ...encode.mock.calls.map(([bytes]) => bytes.length))
  }

  it('by asking a relay for a peer with such an id', async () => {
    const [relay, peer] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const stream = await peer.node.dialProtocol(relay.node.getMultiaddrs(), '/libp2p/circuit/relay/0.2.0/hop')
    expect(await longestAfterConnect(stream, 1)).toBeLessThan(100)
  })

  it('as its relay, with a peer that has such an id', async () => {
    const peer = await rawPeer()
    await serveAsRelay(peer)
    const a = await startNode({ role: 'coordinator', listen: [], peers: peer.node.getMultiaddrs().map(String) })
    await until(() => a.transport.reachability().relay?.peer === peer.peerId, 4000)
    const stream = await peer.node.getConnections()[0]!.newStream('/libp2p/circuit/relay/0.2.0/stop')
    expect(await longestAfterConnect(stream, 0)).toBeLessThan(100)
  })

  it('with a message of megabytes for a relay', async () => {
    const [relay, peer] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const stream = await peer.node.dialProtocol(relay.node.getMultiaddrs(), '/libp2p/circuit/relay/0.2.0/hop')
    stream.send(varint.encode(4_000_000))
    await until(() => stream.status === 'reset', 3000)
  })

  it('with addresses that cannot be dialled, or not be read again', async () => {
    const [{ node }, { node: other }] = [await rawPeer(), await rawPeer()]
    const [good, relay] = ['/ip4/192.0.2.1/tcp/1', `/p2p/${node.peerId.toString()}/p2p-circuit`]
    const addresses = [good, good + relay, good + '/ws'.repeat(100), `${good}/p2p/${'1'.repeat(200)}`]
    await node.peerStore.merge(other.peerId, { multiaddrs: addresses.map(it => multiaddr(it)) })
    const kept = (await node.peerStore.get(other.peerId)).addresses
    expect(kept.map(it => it.multiaddr.toString())).toEqual([good, good + relay])
  })

  it('by many questions whose answers take long', async () => {
    const node = await createNode({
      privateKey: await generateKeyPair('Ed25519'),
      listen: ['/ip4/127.0.0.1/tcp/0'],
      announce: [],
      profile: 'open',
      bans: { isBanned: () => false },
      traffic: new Traffic(),
      dht: true
    })
    await node.start()
    onTestFinished(async () => await node.stop())
    await node.services.dht?.setMode('server')
    const [peer, now] = [await rawPeer(), performance.now.bind(performance)]
    let [answers, aheadMs] = [0, 0]
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + aheadMs)
    onTestFinished(() => clock.mockRestore())
    const { providers } = node.services.dht as unknown as { providers: Providers }
    vi.spyOn(providers, 'getProviders').mockImplementation(() => {
      aheadMs += 200
      answers++
      return Promise.resolve([])
    })
    const ask = async (): Promise<void> => {
      const stream = await askDht({ ...peer, node }, peer, question(GET_PROVIDERS, node.peerId.toCID().bytes))
      await new StreamReader(stream).readMessage(65_536, deadline(5000))
      stream.abort(new Error('asked'))
    }
    for (let i = 0; i < 30; i++) await ask().catch(() => undefined)
    expect(answers).toBeGreaterThan(5)
    expect(answers).toBeLessThan(20)
  })

  it('with records that are signed by RSA, whose keys can make that slow to check', async () => {
    const key = await generateKeyPair('RSA', 1024)
    const record = await RecordEnvelope.seal(new PeerRecord({ peerId: peerIdFromPrivateKey(key) }), key)
    await expect(RecordEnvelope.openAndCertify(record.marshal(), PeerRecord.DOMAIN)).rejects.toThrow('Ed25519')
  })

  it('by what it says in the DHT before it is forgotten', async () => {
    const [server, gone, here] = [await dhtServer(), await rawPeer(), await rawPeer()]
    // an answer repeats the key
    const key = server.node.peerId.toCID().bytes
    for (const peer of [here, gone]) {
      await askDht(server, peer, question(ADD_PROVIDER, key, provider(peer, peer.node.getMultiaddrs())))
      await vi.waitFor(async () => {
        const stream = await askDht(server, peer, question(GET_PROVIDERS, key))
        expect(await answerNames(stream, peer)).toBe(true)
      })
    }
    await server.node.peerStore.delete(gone.node.peerId)
    const stream = await askDht(server, here, question(GET_PROVIDERS, key))
    expect(await answerNames(stream, here)).toBe(true)
  })

  it('by questions of who can do something, when thousands said that they can', async () => {
    const { node } = await dhtServer()
    const { providers } = node.services.dht as unknown as { providers: Providers }
    for (let i = 0; i < 500; i++)
      await providers.addProvider(node.peerId.toCID(), peerIdFromPrivateKey(await generateKeyPair('Ed25519')))
    expect((await providers.loadProviders(node.peerId.toCID())).size).toBeLessThan(50)
  })

  it('by many keys that say in the DHT again and again what another says, too', async () => {
    const [server, honest] = [await dhtServer(), await rawPeer()]
    const key = server.node.peerId.toCID().bytes
    await askDht(server, honest, question(ADD_PROVIDER, key, provider(honest, honest.node.getMultiaddrs())))
    const names = async (): Promise<boolean> =>
      await answerNames(await askDht(server, honest, question(GET_PROVIDERS, key)), honest)
    await vi.waitFor(async () => {
      expect(await names()).toBe(true)
    })
    const { providers } = server.node.services.dht as unknown as { providers: Providers }
    for (let i = 0; i < 40; i++) {
      const other = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
      await server.node.peerStore.merge(other, { multiaddrs: [multiaddr(`/ip4/192.0.2.1/tcp/${i + 1}`)] })
      await providers.addProvider(CID.decode(key), other)
    }
    await vi.waitFor(async () => {
      expect(await names()).toBe(true)
    }, 5000)
  })
})
