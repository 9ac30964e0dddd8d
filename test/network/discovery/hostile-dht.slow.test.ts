import { Resolver } from 'node:dns/promises'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { PeerId, Stream } from '@libp2p/interface'
import type { KadDHT } from '@libp2p/kad-dht'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import type { CID } from 'multiformats/cid'
import * as varint from 'uint8-varint'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { createNode, type NetworkNode } from '../../../src/network/libp2p/node.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { Traffic } from '../../../src/network/libp2p/traffic.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { bareNode } from '../support/bare-node.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { field, LONG_ID, longPart } from '../support/wire.ts'

/** The DHT's provider store. */
interface Providers {
  readonly addProvider: (cid: CID, provider: PeerId) => Promise<void>
  readonly getProviders: (cid: CID) => Promise<readonly PeerId[]>
  readonly loadProviders: (cid: CID) => Promise<{ readonly size: number }>
}

/** The DHT's RPC client. */
interface DhtClient {
  readonly sendRequest: (to: PeerId, question: object, options: object) => AsyncIterable<{ readonly name: string }>
}

describe('the DHT under attack', () => {
  const [GET_VALUE, ADD_PROVIDER, GET_PROVIDERS, FIND_NODE] = [1, 2, 3, 4]
  const [P2P, DNS] = [421, 53]

  /** Encodes a DHT request. */
  function question(type: number, key: Uint8Array, provider: readonly Uint8Array[] = []): Uint8Array {
    const about = provider.length === 0 ? [] : field(9, Buffer.concat(provider))
    return framed(Buffer.concat([Uint8Array.of(0x08, type), ...field(2, key), ...about])).subarray()
  }

  async function dhtServer(): Promise<RawPeer> {
    const server = await rawPeer({ dht: true })
    await server.node.services.dht?.setMode('server')
    return server
  }

  /** Starts a node with per-host limits enabled. */
  async function startLimitedNode(): Promise<NetworkNode> {
    const node = await bareNode({ dht: true })
    await node.start()
    onTestFinished(async () => await node.stop())
    return node
  }

  async function askDht(server: RawPeer, peer: RawPeer, ...questions: readonly Uint8Array[]): Promise<Stream> {
    const connection = await peer.node.dial(server.node.getMultiaddrs())
    const stream = await connection.newStream('/nightshift/kad/1.0.0')
    stream.send(Buffer.concat(questions))
    return stream
  }

  /** Encodes a provider with these addresses. */
  const provider = ({ node }: RawPeer, addresses: readonly Multiaddr[]): Uint8Array[] => [
    ...field(1, node.peerId.toMultihash().bytes),
    ...addresses.flatMap(({ bytes }) => field(2, bytes))
  ]

  async function responseLists(stream: Stream, { node }: RawPeer): Promise<boolean> {
    const answer = await new StreamReader(stream).readMessage(65_536, deadline(60_000))
    return Buffer.from(answer ?? []).includes(Buffer.from(node.peerId.toMultihash().bytes))
  }

  it.each([
    [
      'thousands of addresses',
      (peer: RawPeer) => {
        const addresses = Array.from({ length: 10_000 }, (_, i) => multiaddr(`/ip4/192.0.2.1/tcp/${i + 1}`))
        return [question(ADD_PROVIDER, peer.node.peerId.toMultihash().bytes, provider(peer, addresses))]
      }
    ],
    [
      'an oversized key',
      (peer: RawPeer) => {
        const [IDENTITY_HASH, LENGTH] = [Uint8Array.of(0), 4096]
        const key = Buffer.concat([IDENTITY_HASH, varint.encode(LENGTH), Buffer.alloc(LENGTH)])
        return [question(ADD_PROVIDER, key, provider(peer, peer.node.getMultiaddrs()))]
      }
    ],
    [
      'one provider hundreds of times',
      (peer: RawPeer) => {
        const said = field(9, Buffer.concat(provider(peer, peer.node.getMultiaddrs())))
        const about = [Uint8Array.of(0x08, ADD_PROVIDER), ...field(2, peer.node.peerId.toMultihash().bytes)]
        return [framed(Buffer.concat([...about, ...Array.from({ length: 300 }, () => said).flat()])).subarray()]
      }
    ],
    ['a value query', ({ node }: RawPeer) => [question(GET_VALUE, node.peerId.toMultihash().bytes)]],
    [
      'many concurrent queries',
      ({ node }: RawPeer) => Array.from({ length: 9 }, () => question(GET_PROVIDERS, node.peerId.toMultihash().bytes))
    ]
  ])('resets a stream that sends %s', async (_, ask) => {
    const [server, peer] = [await dhtServer(), await rawPeer()]
    const stream = await askDht(server, peer, ...ask(peer))
    await until(() => stream.status === 'reset', 5000)
  })

  it('does not disclose a peer that opted out of the DHT', async () => {
    const [server, asker] = [await dhtServer(), await rawPeer()]
    const [listed, unlisted] = [await dhtServer(), await rawPeer()]
    const heard = new Set<string>()
    server.node.addEventListener('peer:identify', ({ detail }) => heard.add(detail.peerId.toString()))
    for (const { node } of [listed, unlisted]) await server.node.dial(node.getMultiaddrs())
    await until(() => heard.size === 2)
    const isListed = async (peer: RawPeer): Promise<boolean> =>
      await responseLists(await askDht(server, asker, question(FIND_NODE, peer.node.peerId.toMultihash().bytes)), peer)
    expect([await isListed(listed), await isListed(unlisted)]).toEqual([true, false])
    // As if its record had been evicted and then recreated by a query.
    await server.node.peerStore.patch(listed.node.peerId, { protocols: ['/nightshift/kad/1.0.0'] })
    expect(await isListed(listed)).toBe(true)
  })

  it.each([
    ['closer peers', 8],
    ['providers', 9]
  ])('rejects a response with more than 64 %s', async (_, list) => {
    const [node, peer] = [await dhtServer(), await rawPeer()]
    const answer = async (count: number): Promise<string | undefined> => {
      const named = field(list, Buffer.concat(provider(peer, peer.node.getMultiaddrs())))
      const peers = Array.from({ length: count }, () => named).flat()
      await peer.node.handle('/nightshift/kad/1.0.0', stream => {
        stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...peers])))
      })
      const { network } = node.node.services.dht as unknown as { network: DhtClient }
      const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
      let last: string | undefined
      for await (const { name } of network.sendRequest(peer.node.peerId, question, {})) last = name
      await peer.node.unhandle('/nightshift/kad/1.0.0')
      return last
    }
    await node.node.dial(peer.node.getMultiaddrs())
    expect([await answer(64), await answer(65), await answer(2000)]).toEqual([
      'PEER_RESPONSE',
      'QUERY_ERROR',
      'QUERY_ERROR'
    ])
  })

  it('rate-limits storing peers from responses', async () => {
    const [node, peer] = [await startLimitedNode(), await rawPeer()]
    const named = Array.from({ length: 100 }, (_, i) => field(8 + (i % 2), Buffer.concat(provider(peer, [])))).flat()
    await peer.node.handle('/nightshift/kad/1.0.0', stream => {
      stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...named])))
    })
    await node.dial(peer.node.getMultiaddrs())
    const { network } = node.services.dht as unknown as { network: DhtClient & EventTarget }
    let stored = 0
    for (const event of ['peer', 'provider']) network.addEventListener(event, () => stored++)
    const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
    const providers: number[] = []
    for (let i = 0; i < 5; i++)
      for await (const event of network.sendRequest(peer.node.peerId, question, {}))
        if ('providers' in event) providers.push((event.providers as unknown[]).length)
    expect(providers).toHaveLength(5)
    expect(providers[0]).toBe(50)
    expect(providers[4]).toBe(0)
    expect(stored).toBeLessThan(250)
  })

  it('opens streams to a peer whose record was filled with addresses', async () => {
    const [node, other] = [await startLimitedNode(), await rawPeer()]
    const { peerId } = other.node
    const say = async (...lengths: readonly number[]): Promise<number> => {
      const multiaddrs = lengths.map((length, i) => multiaddr(`/dns4/${'a'.repeat(length)}/tcp/${i + 1}`))
      return (await node.peerStore.merge(peerId, { multiaddrs })).addresses.length
    }
    // Find the longest address that fits. One that overflows replaces all others.
    for (let last = 220, kept = 0; kept < 61; last -= 4) {
      await node.peerStore.delete(peerId)
      for (const length of [247, 249]) await say(...Array.from({ length: 30 }, () => length))
      kept = await say(last)
    }
    await expect(other.node.services.ping.ping(node.getMultiaddrs())).resolves.toBeTypeOf('number')
  })

  it('rate-limits large responses', async () => {
    const [node, peer] = [await startLimitedNode(), await rawPeer()]
    // An unknown field.
    const answer = Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...field(15, Buffer.alloc(200_000))])
    await peer.node.handle('/nightshift/kad/1.0.0', stream => void stream.send(framed(answer)))
    await node.dial(peer.node.getMultiaddrs())
    const { network } = node.services.dht as unknown as { network: DhtClient }
    const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
    const events: string[] = []
    for (let i = 0; i < 4; i++)
      for await (const { name } of network.sendRequest(peer.node.peerId, question, {})) events.push(name)
    expect(events).toContain('PEER_RESPONSE')
    expect(events.at(-1)).toBe('QUERY_ERROR')
  })

  it.each([
    ['an id of thousands of bytes', () => field(1, LONG_ID)],
    ['such an id in an address', (peer: RawPeer) => [...provider(peer, []), ...field(2, longPart(P2P, 2000))]],
    ['such a name in an address', (peer: RawPeer) => [...provider(peer, []), ...field(2, longPart(DNS, 2000))]]
  ])('rejects a response that takes quadratic time to parse: %s', async (_, named) => {
    const [{ node }, peer] = [await dhtServer(), await rawPeer()]
    await peer.node.handle('/nightshift/kad/1.0.0', stream => {
      stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...field(8, Buffer.concat(named(peer)))])))
    })
    await node.dial(peer.node.getMultiaddrs())
    const { network } = node.services.dht as unknown as { network: DhtClient }
    const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
    let last: string | undefined
    for await (const { name } of network.sendRequest(peer.node.peerId, question, {})) last = name
    expect(last).toBe('QUERY_ERROR')
  })

  /** Makes a node query an untrusted peer, which returns one peer with these addresses. */
  async function queryUntrustedPeer(policy: DialPolicy, addresses: readonly string[]): Promise<void> {
    const [{ node }, peer] = [await rawPeer({ dht: true, policy }), await rawPeer()]
    const id = peerIdFromPrivateKey(await generateKeyPair('Ed25519')).toMultihash().bytes
    const named = Buffer.concat([...field(1, id), ...addresses.flatMap(address => field(2, multiaddr(address).bytes))])
    await peer.node.handle('/nightshift/kad/1.0.0', stream => {
      stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...field(8, named)])))
    })
    await peer.node.dial(node.getMultiaddrs())
    await until(() => node.getConnections().length === 1)
    const dht = node.services.dht as KadDHT & { routingTable: { add: (peer: PeerId) => Promise<void> } }
    await dht.routingTable.add(peer.node.peerId)
    const events: string[] = []
    for await (const { name } of dht.getClosestPeers(id, { signal: deadline(60_000) })) events.push(name)
    expect(events).toContain('PEER_RESPONSE')
  }

  it('examines only a few of thousands of addresses in a response', async () => {
    const policy = new DialPolicy(false)
    const mayDial = vi.spyOn(policy, 'mayDial')
    const addresses = Array.from({ length: 2000 }, (_, i) => `/ip4/127.0.0.1/tcp/${i + 1}`)
    await queryUntrustedPeer(policy, addresses)
    expect(policy.selectDialable(addresses.map(address => multiaddr(address)))).toEqual([])
    expect(mayDial.mock.calls.length).toBeLessThan(200)
  })

  it('does not resolve DNS names from a response', async () => {
    const a = await rawPeer()
    const records: Record<string, string> = {
      '_dnsaddr.boot.test': '/dnsaddr/one.boot.test',
      '_dnsaddr.one.boot.test': String(a.node.getMultiaddrs()[0])
    }
    const lookUp = vi
      .spyOn(Resolver.prototype, 'resolveTxt')
      .mockImplementation(async name => await Promise.resolve([[`dnsaddr=${records[name]}`]]))
    const policy = new DialPolicy(false)
    const told = multiaddr('/dnsaddr/boot.test')
    for (const address of [told, ...a.node.getMultiaddrs()]) policy.allow(address)
    await queryUntrustedPeer(policy, ['/dnsaddr/other.test', '/dnsaddr/any.boot.test'])
    expect(lookUp).not.toHaveBeenCalled()
    expect(String((await (await rawPeer({ policy })).node.dial(told)).remotePeer)).toBe(a.peerId)
  })

  it('rejects a peer id that is a URL with a very long host', async () => {
    const [{ node }, peer] = [await dhtServer(), await rawPeer()]
    const host = Array.from({ length: 60_000 }, (_, i) => String.fromCodePoint(0x4e00 + (i % 20_000))).join('')
    const url = Buffer.from(` ht\ttp:\\/me@${host}`)
    const id = Buffer.concat([Uint8Array.of(0), varint.encode(url.length), url])
    await peer.node.handle('/nightshift/kad/1.0.0', stream => {
      stream.send(framed(Buffer.concat([Uint8Array.of(0x08, FIND_NODE), ...field(8, Buffer.concat(field(1, id)))])))
    })
    await node.dial(peer.node.getMultiaddrs())
    const { network } = node.services.dht as unknown as { network: DhtClient }
    const question = { type: 'FIND_NODE', key: peer.node.peerId.toMultihash().bytes, closer: [], providers: [] }
    let last: string | undefined
    for await (const { name } of network.sendRequest(peer.node.peerId, question, {})) last = name
    expect(last).toBe('QUERY_ERROR')
    const long = 'a'.repeat(2000)
    expect(URL.canParse(`//${long}`, 'http://192.168.0.1')).toBe(false)
    for (const honest of [`https://me:${long}@example.org/${long}?${long}`, `data:,${long}`, `file:///tmp/${long}`])
      expect(new URL(honest).href).toBe(honest)
  })

  it('deduplicates a protocol that is advertised hundreds of times', async () => {
    const [server, peer] = [await dhtServer(), await rawPeer()]
    const connection = await peer.node.dial(server.node.getMultiaddrs())
    const named = Array.from({ length: 300 }, () => field(3, Buffer.from('/nightshift/kad/1.0.0'))).flat()
    let told = 0
    await server.node.register('/nightshift/kad/1.0.0', {
      onConnect: () => {
        told++
      }
    })
    const stream = await connection.newStream('/ipfs/id/push/1.0.0')
    stream.send(framed(Buffer.concat(named)))
    await stream.close()
    await until(() => told > 0)
    expect(told).toBe(1)
  })

  it('rate-limits incoming identify pushes', async () => {
    const [node, peer] = [await startLimitedNode(), await rawPeer()]
    const connection = await peer.node.dial(node.getMultiaddrs())
    let heard = 0
    node.addEventListener('peer:identify', () => heard++)
    for (let i = 0; i < 100; i++) {
      const stream = await connection.newStream('/ipfs/id/push/1.0.0').catch(() => undefined)
      if (stream?.status !== 'open') continue
      const ended = new Promise(resolve => stream.addEventListener('close', resolve))
      stream.send(framed(Buffer.concat(field(3, Buffer.from('/new')))))
      await stream.close().catch(() => undefined)
      await ended
    }
    expect(heard).toBeGreaterThan(60)
    expect(heard).toBeLessThan(100)
  })

  it('does not store undialable or unparsable addresses', async () => {
    const [{ node }, { node: other }] = [await rawPeer(), await rawPeer()]
    const [good, relay] = ['/ip4/192.0.2.1/tcp/1', `/p2p/${node.peerId.toString()}/p2p-circuit`]
    const addresses = [good, good + relay, good + '/ws'.repeat(100), `${good}/p2p/${'1'.repeat(200)}`]
    await node.peerStore.merge(other.peerId, { multiaddrs: addresses.map(it => multiaddr(it)) })
    const kept = (await node.peerStore.get(other.peerId)).addresses
    expect(kept.map(it => it.multiaddr.toString())).toEqual([good, good + relay])
  })

  it('rate-limits requests by processing time', async () => {
    const node = await startLimitedNode()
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
      const stream = await askDht({ ...peer, node }, peer, question(GET_PROVIDERS, node.peerId.toMultihash().bytes))
      await new StreamReader(stream).readMessage(65_536, deadline(5000))
      stream.abort(new Error('asked'))
    }
    for (let i = 0; i < 30; i++) await ask().catch(() => undefined)
    expect(answers).toBeGreaterThan(5)
    expect(answers).toBeLessThan(20)
  })

  it('rejects RSA-signed records, which can be slow to verify', async () => {
    const key = await generateKeyPair('RSA', 1024)
    const record = await RecordEnvelope.seal(new PeerRecord({ peerId: peerIdFromPrivateKey(key) }), key)
    await expect(RecordEnvelope.openAndCertify(record.marshal(), PeerRecord.DOMAIN)).rejects.toThrow('Ed25519')
  })

  it('rejects a malformed RSA handshake key without reading past its end', async () => {
    const [node, privateKey] = [await startLimitedNode(), await generateKeyPair('Ed25519')]
    const untrusted = await createNode({
      privateKey,
      listen: [],
      announce: [],
      profile: 'local',
      bans: { isBanned: () => false },
      traffic: new Traffic()
    })
    await untrusted.start()
    onTestFinished(async () => await untrusted.stop())
    // A sequence in place of the key bytes. Its values encode "an integer of 0x999999 bytes".
    const raw = Buffer.from(`30000201013000020102020183${'020163'.repeat(3)}`, 'hex')
    Object.defineProperty(privateKey, 'publicKey', { value: { type: 'RSA', raw } })
    const from = Uint8Array.from.bind(Uint8Array)
    let longest = 0
    const spy = vi.spyOn(Uint8Array, 'from').mockImplementation((list: Iterable<unknown>) => {
      if (Array.isArray(list)) longest = Math.max(longest, list.length)
      return from(list as number[])
    })
    onTestFinished(() => spy.mockRestore())
    const connection = await untrusted.dial(node.getMultiaddrs()).catch(() => undefined)
    await until(() => connection?.status !== 'open')
    expect(longest).toBeLessThan(65_536)
  })

  it('still lists providers after the record of one was evicted', async () => {
    const [server, gone, here] = [await dhtServer(), await rawPeer(), await rawPeer()]
    // The response echoes the key.
    const key = server.node.peerId.toMultihash().bytes
    for (const peer of [here, gone]) {
      await askDht(server, peer, question(ADD_PROVIDER, key, provider(peer, peer.node.getMultiaddrs())))
      await vi.waitFor(async () => {
        const stream = await askDht(server, peer, question(GET_PROVIDERS, key))
        expect(await responseLists(stream, peer)).toBe(true)
      })
    }
    await server.node.peerStore.delete(gone.node.peerId)
    const stream = await askDht(server, here, question(GET_PROVIDERS, key))
    expect(await responseLists(stream, here)).toBe(true)
  })

  it('bounds the providers loaded per request', async () => {
    const { node } = await dhtServer()
    const { providers } = node.services.dht as unknown as { providers: Providers }
    for (let i = 0; i < 500; i++)
      await providers.addProvider(node.peerId.toCID(), peerIdFromPrivateKey(await generateKeyPair('Ed25519')))
    expect((await providers.loadProviders(node.peerId.toCID())).size).toBeLessThan(50)
  })

  it('still returns an honest provider during a Sybil attack', async () => {
    const [server, honest] = [await dhtServer(), await rawPeer()]
    const key = server.node.peerId.toMultihash().bytes
    await askDht(server, honest, question(ADD_PROVIDER, key, provider(honest, honest.node.getMultiaddrs())))
    const names = async (): Promise<boolean> =>
      await responseLists(await askDht(server, honest, question(GET_PROVIDERS, key)), honest)
    await vi.waitFor(async () => {
      expect(await names()).toBe(true)
    })
    const { providers } = server.node.services.dht as unknown as { providers: Providers }
    for (let i = 0; i < 40; i++) {
      const other = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
      await server.node.peerStore.merge(other, { multiaddrs: [multiaddr(`/ip4/192.0.2.1/tcp/${i + 1}`)] })
      await providers.addProvider(server.node.peerId.toCID(), other)
    }
    await vi.waitFor(async () => {
      expect(await names()).toBe(true)
    }, 5000)
  })
})
