import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, vi } from 'vitest'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { serveJsonRequests, sendJsonRequest } from '../../../src/network/json-request.ts'
import { PeerExchange, PEER_EXCHANGE, readPeers } from '../../../src/network/reach/peer-exchange.ts'
import { StreamReader } from '../../../src/network/stream-io.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

const never = new AbortController().signal
const SOON = { timeout: 15_000, interval: 50 }

async function signedRecord(
  of = generateKeyPair('Ed25519'),
  by = of,
  addresses: readonly string[] = ['/ip4/11.22.33.44/tcp/4001']
): Promise<Buffer> {
  const record = new PeerRecord({
    peerId: peerIdFromPrivateKey(await of),
    multiaddrs: addresses.map(address => multiaddr(address))
  })
  return Buffer.from((await RecordEnvelope.seal(record, await by)).marshal())
}

describe('peer exchange', () => {
  it('lets a worker discover and dial other coordinators', async () => {
    const first = await startNode({ role: 'coordinator' })
    const second = await startNode({ role: 'coordinator', dht: true, peers: [first.address] })
    await vi.waitFor(() => {
      expect(first.transport.peers()).toContain(second.transport.self)
    }, SOON)
    const worker = await startNode({ dht: true, peers: [first.address] })
    await vi.waitFor(() => {
      expect(worker.ups.map(({ peer }) => peer)).toContain(second.transport.self)
    }, SOON)
  })

  it('omits a coordinator that opted out of the DHT', async () => {
    const [responder, listed, unlisted] = [await rawPeer(), await rawPeer({ dht: true }), await rawPeer()]
    let heard = 0
    responder.node.addEventListener('peer:identify', () => heard++)
    await new PeerExchange({
      node: responder.node,
      clock: { now: () => 0 },
      log: createLogger('silent'),
      policy: new DialPolicy(false),
      coordinators: () => [unlisted.peerId, listed.peerId],
      onFound: () => undefined
    }).start()
    for (const { node } of [listed, unlisted]) await responder.node.dial(node.getMultiaddrs())
    await until(() => heard === 2)
    const connection = await (await rawPeer()).node.dial(responder.node.getMultiaddrs())
    const found = await readPeers((await sendJsonRequest(connection, PEER_EXCHANGE, {}, never)).records)
    expect(found.map(({ id }) => id.toString())).toEqual([listed.peerId])
  })

  it('rate-limits requests', async () => {
    const node = await startNode({ role: 'coordinator' })
    const peer = await rawPeer()
    const connection = await peer.node.dial(multiaddr(node.address))
    const listOf = async (): Promise<unknown> => await sendJsonRequest(connection, PEER_EXCHANGE, {}, never)
    expect(await listOf()).toEqual({ records: [] })
    await expect(listOf()).rejects.toThrow()
  })

  it('caches coordinator records until one changes', async () => {
    const [a, coordinator] = [await rawPeer({ dht: true }), await rawPeer({ dht: true })]
    let heard = 0
    a.node.addEventListener(
      'peer:identify',
      ({ detail }) => (heard += Number(detail.peerId.equals(coordinator.peerId)))
    )
    await new PeerExchange({
      node: a.node,
      clock: { now: () => 0 },
      log: createLogger('silent'),
      policy: new DialPolicy(false),
      coordinators: () => [coordinator.peerId],
      onFound: () => undefined
    }).start()
    await coordinator.node.dial(a.node.getMultiaddrs())
    await until(() => heard > 0)
    const get = vi.spyOn(a.node.peerStore, 'get')
    const queryAsNewPeer = async (): Promise<string[]> => {
      const connection = await (await rawPeer()).node.dial(a.node.getMultiaddrs())
      const found = await readPeers((await sendJsonRequest(connection, PEER_EXCHANGE, {}, never)).records)
      return found.flatMap(({ multiaddrs }) => multiaddrs.map(String))
    }
    for (let i = 0; i < 8; i++) expect(await queryAsNewPeer()).toHaveLength(1)
    // The identify pushes at startup also read the record.
    expect(get.mock.calls.filter(([peer]) => peer.equals(coordinator.peerId)).length).toBeLessThan(8)
    await coordinator.node.services.own.listen('/ip4/127.0.0.2/tcp/0')
    await vi.waitFor(async () => expect(await queryAsNewPeer()).toHaveLength(2), { ...SOON, interval: 500 })
  })

  it('accepts only records signed by their subject', async () => {
    const [honest, attacker] = [generateKeyPair('Ed25519'), generateKeyPair('Ed25519')]
    const good = await signedRecord(honest)
    const forged = await signedRecord(honest, attacker)
    const broken = Buffer.from(good)
    broken[good.length - 5]! ^= 1
    const records = [forged, broken, Buffer.alloc(3000), Buffer.of(1, 2, 3), good].map(it => it.toString('base64'))
    const found = await readPeers(records)
    expect(found.map(({ id }) => id.toString())).toEqual([peerIdFromPrivateKey(await honest).toString()])
  })

  it('drops loopback and private addresses', async () => {
    const [requester, attacker] = [await rawPeer(), await rawPeer()]
    const records = await Promise.all([
      signedRecord(undefined, undefined, ['/ip4/127.0.0.1/tcp/22', '/ip4/192.168.1.1/tcp/80']),
      signedRecord(undefined, undefined, ['/ip4/127.0.0.1/tcp/22', '/ip4/11.22.33.44/tcp/4001'])
    ])
    await serveJsonRequests(attacker.node, PEER_EXCHANGE, createLogger('silent'), async () =>
      Promise.resolve({ records: records.map(it => it.toString('base64')) })
    )
    const found: string[][] = []
    const exchange = new PeerExchange({
      node: requester.node,
      clock: { now: () => 0 },
      log: createLogger('silent'),
      policy: new DialPolicy(false),
      coordinators: () => [],
      onFound: ({ multiaddrs }) => {
        found.push(multiaddrs.map(String))
      }
    })
    const connection = await requester.node.dial(attacker.node.getMultiaddrs())
    await exchange.ask(connection)
    expect(found).toEqual([['/ip4/11.22.33.44/tcp/4001']])
    await exchange.ask(connection)
    expect(found, 'and is not asked again at once').toHaveLength(1)
  })

  it.each([
    ['outbound', 1],
    ['inbound', 0]
  ])('accepts private addresses only from a peer dialled at one: %s', async (direction, count) => {
    const [requester, responder, onFound] = [await rawPeer(), await rawPeer(), vi.fn()]
    const records = [(await signedRecord(undefined, undefined, ['/ip4/172.17.0.9/tcp/22'])).toString('base64')]
    const log = createLogger('silent')
    await serveJsonRequests(responder.node, PEER_EXCHANGE, log, async () => Promise.resolve({ records }))
    const connection = await requester.node.dial(responder.node.getMultiaddrs())
    Object.assign(connection, { direction, remoteAddr: multiaddr('/ip4/172.17.0.1/tcp/1') })
    const about = { clock: { now: () => 0 }, log, policy: new DialPolicy(false), coordinators: () => [], onFound }
    await new PeerExchange({ node: requester.node, ...about }).ask(connection)
    expect(onFound).toHaveBeenCalledTimes(count)
  })

  it('leaks no stream on an oversized response', async () => {
    const [requester, attacker] = [await rawPeer(), await rawPeer()]
    await attacker.node.handle(PEER_EXCHANGE.name, async stream => {
      await new StreamReader(stream).readMessage(16)
      stream.send(new Uint8Array([255, 255, 255, 127]))
    })
    const exchange = new PeerExchange({
      node: requester.node,
      clock: { now: () => 0 },
      log: createLogger('silent'),
      policy: new DialPolicy(false),
      coordinators: () => [],
      onFound: () => undefined
    })
    const connection = await requester.node.dial(attacker.node.getMultiaddrs())
    await exchange.ask(connection)
    expect(connection.streams.filter(({ protocol }) => protocol === PEER_EXCHANGE.name)).toEqual([])
  })
})

// A list of thousands of addresses takes a third of a second to parse and can name the next peer to query.
it('limits outgoing peer exchange requests per host', async () => {
  const [{ node }, responder] = [await rawPeer(), await rawPeer()]
  const log = createLogger('silent')
  let lists = 0
  await serveJsonRequests(responder.node, PEER_EXCHANGE, log, () => {
    lists++
    return Promise.resolve({ records: [] })
  })
  const policy = new DialPolicy(false)
  const clock = { now: () => 0 }
  const exchange = new PeerExchange({ node, clock, log, policy, coordinators: () => [], onFound: () => undefined })
  const connection = await node.dial(responder.node.getMultiaddrs())
  const askAt = async (ip: string): Promise<void> => {
    const remotePeer = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
    await exchange.ask({ ...connection, remotePeer, remoteAddr: multiaddr(`/ip4/${ip}/tcp/4001`) })
  }
  for (let key = 0; key < 20; key++) await askAt('11.22.33.66')
  expect(lists).toBe(4)
  await askAt('11.22.33.3')
  expect(lists).toBe(5)
})
