import { setImmediate } from 'node:timers/promises'
import { RELAY_V2_HOP_CODEC, RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { PeerId, Stream } from '@libp2p/interface'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { markRelayCircuit } from '../../../src/network/libp2p/negotiation-limits.ts'
import { serveJsonRequests } from '../../../src/network/json-request.ts'
import { DIAL_BACK } from '../../../src/network/reach/dial-back.ts'
import { RelayKeeper } from '../../../src/network/reach/relay.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, type TestNode } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'

const RELAYED = { interval: 50 }

/** A coordinator without listeners. */
async function startUnreachableCoordinator(relay: TestNode): Promise<TestNode> {
  return await startNode({ role: 'coordinator', listen: [], peers: [relay.address] })
}

async function reservedAddress(node: TestNode, relay: TestNode): Promise<string> {
  return await vi.waitFor(() => {
    expect(node.transport.reachability().relay?.peer).toBe(relay.transport.self)
    const address = node.transport
      .addresses()
      .find(known => known.includes(`/p2p/${relay.transport.self}/p2p-circuit/p2p/${node.transport.self}`))
    return address ?? expect.fail('no relayed address')
  }, RELAYED)
}

async function askRelay(address: string, { node }: RawPeer, question: Uint8Array): Promise<Stream> {
  const connection = await node.dial(multiaddr(address))
  const stream = await connection.newStream(RELAY_V2_HOP_CODEC)
  stream.send(framed(question))
  await new StreamReader(stream).readMessage(65_536, deadline(60_000))
  markRelayCircuit(stream)
  return stream
}

/** A peer with a reservation that accepts every circuit and reads nothing. */
async function nonReadingPeer(relay: string): Promise<RawPeer> {
  const peer = await rawPeer()
  const [reserve, accepted] = [Uint8Array.of(0x08, 0), Uint8Array.of(0x08, 1, 0x20, 100)]
  const accept = (stream: Stream): void => {
    markRelayCircuit(stream)
    stream.pause()
    stream.send(framed(accepted))
  }
  await peer.node.handle(RELAY_V2_STOP_CODEC, accept, { force: true })
  await askRelay(relay, peer, reserve)
  return peer
}

async function unreadCircuit(relay: string, from: RawPeer, to: RawPeer): Promise<Stream> {
  const id = to.node.peerId.toMultihash().bytes
  const connect = Buffer.concat([Uint8Array.of(0x08, 1, 0x12, id.length + 2, 0x0a, id.length), id])
  return await askRelay(relay, from, connect)
}

describe('a relay', () => {
  it('carries messages and blobs between two unreachable nodes', async () => {
    const relay = await startNode({ serveRelay: true })
    const coordinator = await startUnreachableCoordinator(relay)
    const address = await reservedAddress(coordinator, relay)
    expect(coordinator.transport.reachability()).toMatchObject({
      dialable: false,
      relay: { expires: expect.any(Number) as number }
    })
    expect(coordinator.transport.reachability().relay?.expires).toBeGreaterThan(Date.now() + 60_000)
    const worker = await startNode({ listen: [], peers: [address] })
    await vi.waitFor(() => {
      expect(worker.ups.map(({ peer }) => peer)).toContain(coordinator.transport.self)
    }, RELAYED)
    const bytes = new Uint8Array(3_000_000).fill(7)
    const ref = await coordinator.blobs.put(bytes)
    await worker.transport.fetch(coordinator.transport.self, ref, worker.blobs, deadline(60_000))
    expect(await worker.blobs.has(ref.sha256), 'verified by its hash').toBe(true)
    expect(worker.transport.send(coordinator.transport.self, { drain: {} })).toBe(true)
    await vi.waitFor(() => {
      expect(coordinator.frames.flatMap(({ messages }) => messages).some(({ drain }) => drain !== undefined)).toBe(true)
    }, RELAYED)
  })

  it('restores the reservation and the circuit after a restart', async () => {
    const first = await startNode({ serveRelay: true })
    const coordinator = await startUnreachableCoordinator(first)
    const address = await reservedAddress(coordinator, first)
    const worker = await startNode({ listen: [], peers: [address] })
    await vi.waitFor(() => {
      expect(worker.ups).toContainEqual(expect.objectContaining({ peer: coordinator.transport.self }))
    }, RELAYED)
    await first.transport.close()
    await vi.waitFor(() => {
      expect(coordinator.transport.reachability().relay).toBeUndefined()
    }, RELAYED)
    // After a shorter absence of the relay, the connection would resume.
    await vi.waitFor(() => expect(worker.downs.map(({ peer }) => peer)).toContain(coordinator.transport.self), RELAYED)
    const before = worker.ups.filter(({ peer }) => peer === coordinator.transport.self).length
    const again = await startNode({
      serveRelay: true,
      dataDir: first.dataDir,
      listen: [first.address.replace(/\/p2p\/.*/, '')]
    })
    await reservedAddress(coordinator, again)
    await vi.waitFor(() => {
      expect(worker.ups.filter(({ peer }) => peer === coordinator.transport.self).length).toBeGreaterThan(before)
    })
  })

  it('is used alongside others, so that it cannot isolate a node', async () => {
    const relays = [await startNode({ serveRelay: true }), await startNode({ serveRelay: true })] as const
    const coordinator = await startNode({
      role: 'coordinator',
      listen: [],
      peers: relays.map(({ address }) => address)
    })
    const atBoth = (): boolean =>
      relays.every(({ transport: { self } }) =>
        coordinator.transport.addresses().some(address => address.includes(`/p2p/${self}/p2p-circuit`))
      )
    await vi.waitFor(() => {
      expect(atBoth()).toBe(true)
    }, RELAYED)
    await relays[0].transport.close()
    await vi.waitFor(() => {
      expect(atBoth()).toBe(false)
    }, RELAYED)
    await reservedAddress(coordinator, relays[1])
  })

  it('is kept when a peer falsely reports the node reachable', async () => {
    const [relay, attacker] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const asked: string[] = []
    for (const [{ node }, outcome] of [
      [relay, 'TIMED_OUT'],
      [attacker, 'DIALED']
    ] as const)
      await serveJsonRequests(node, DIAL_BACK, createLogger('silent'), async ({ addresses }) => {
        asked.push(outcome)
        return await Promise.resolve({ results: addresses.map(address => ({ address, outcome })) })
      })
    const coordinator = await startNode({
      role: 'coordinator',
      peers: [relay, attacker].map(({ node }) => String(node.getMultiaddrs()[0]))
    })
    await vi.waitFor(() => {
      expect(new Set(asked).size).toBe(2)
      expect(coordinator.transport.reachability()).toMatchObject({ dialable: true, relay: { peer: relay.peerId } })
    }, RELAYED)
  })

  it('is recorded at its real address, not the advertised one', async () => {
    const relay = await startNode({ serveRelay: true })
    const coordinator = await startUnreachableCoordinator(relay)
    const address = await reservedAddress(coordinator, relay)
    const { node } = await rawPeer()
    await node.dial(multiaddr(relay.address))
    const { remoteAddr } = await node.dial(multiaddr(address.replace('127.0.0.1', '11.22.33.44')))
    expect(remoteAddr.toString()).toBe(address)
  })

  it('is found despite many refusing relays on one host', async () => {
    const [node, good] = [await rawPeer(), await rawPeer({ serveRelay: true })]
    let refusals = 0
    for (const { node: bad } of [await rawPeer(), await rawPeer(), await rawPeer()]) {
      await bad.handle(RELAY_V2_HOP_CODEC, stream => {
        refusals++
        stream.abort(new Error('no'))
      })
      Object.assign(await node.node.dial(bad.getMultiaddrs()), { remoteAddr: multiaddr('/ip4/11.22.33.44/tcp/4001') })
    }
    await node.node.dial(good.node.getMultiaddrs())
    await vi.waitFor(async () => {
      for (const { remotePeer } of node.node.getConnections())
        expect((await node.node.peerStore.get(remotePeer)).protocols).toContain(RELAY_V2_HOP_CODEC)
    })
    const { own, relays } = node.node.services
    const keeper = new RelayKeeper({ node: node.node, own, relays, clock: Date, log: createLogger('silent') })
    keeper.want(true)
    await vi.waitFor(() => {
      expect(keeper.view()?.peer).toBe(good.peerId)
    })
    expect(refusals).toBe(1)
    await keeper.stop()
  })

  it('propagates backpressure', async () => {
    const relay = await startNode({ serveRelay: true })
    const stream = await unreadCircuit(relay.address, await rawPeer(), await nonReadingPeer(relay.address))
    const MIB = 2 ** 20
    const before = relay.transport.traffic()
    stream.send(new Uint8Array(32 * MIB))
    let [last, still] = [before, 0]
    await vi.waitFor(
      () => {
        const now = relay.transport.traffic()
        still = now > before + MIB && now === last ? still + 1 : 0
        last = now
        expect(still).toBe(5)
      },
      { interval: 200 }
    )
    expect(last - before).toBeLessThan(16 * MIB)
  })

  it('closes circuits of the heaviest subnet when over its memory budget', async () => {
    const relay = await rawPeer({ serveRelay: true })
    const address = String(relay.node.getMultiaddrs()[0])
    const limits = vi.spyOn(LIMITS as { relayMemoryBytes: number }, 'relayMemoryBytes', 'get')
    onTestFinished(() => limits.mockRestore())
    limits.mockReturnValue(3 * LIMITS.relayPausedBytes)
    const [modest, greedy, reader] = [await rawPeer(), await rawPeer(), await nonReadingPeer(address)]
    const streams: Stream[] = []
    for (const sender of [modest, greedy, greedy, greedy, greedy]) {
      streams.push(await unreadCircuit(address, sender, reader))
      streams.at(-1)?.send(new Uint8Array(2 * 1024 * 1024))
    }
    await vi.waitFor(() => {
      expect(streams.filter(({ status }) => status === 'open')).toHaveLength(3)
    }, RELAYED)
    expect(streams[0]?.status).toBe('open')
  })

  it('is not reserved by a reachable coordinator or by a worker', async () => {
    const relay = await startNode({ serveRelay: true })
    const coordinator = await startNode({ role: 'coordinator', peers: [relay.address] })
    const worker = await startNode({ listen: [], peers: [relay.address] })
    await vi.waitFor(() => {
      expect(coordinator.transport.reachability().dialable).toBe(true)
    }, RELAYED)
    await vi.waitFor(() => {
      expect(worker.transport.reachability().dialable).toBe(false)
    }, RELAYED)
    for (const node of [coordinator, worker]) {
      expect(node.transport.reachability().relay).toBeUndefined()
      expect(
        node.transport.addresses().filter(address =>
          multiaddr(address)
            .getComponents()
            .some(({ name }) => name === 'p2p-circuit')
        )
      ).toEqual([])
    }
  })

  it('is not searched for on every identify event', async () => {
    const getConnections = vi.fn(() => [])
    const node = Object.assign(new EventTarget(), { getConnections })
    const relays = { held: () => [], closeListeners: () => Promise.resolve() }
    const init = { node, own: { relayed: () => [] }, relays, clock: { now: () => 0 }, log: {} }
    const keeper = new RelayKeeper(init as unknown as ConstructorParameters<typeof RelayKeeper>[0])
    keeper.start()
    keeper.want(true)
    for (let i = 0; i < 100; i++) {
      node.dispatchEvent(new CustomEvent('peer:identify', { detail: { protocols: [RELAY_V2_HOP_CODEC] } }))
      await setImmediate()
    }
    await keeper.stop()
    expect(getConnections.mock.calls.length).toBeLessThan(10)
  })

  it('limits reservations per host', async () => {
    const { node } = await rawPeer({ serveRelay: true })
    const { reservationStore } = node.services['relay'] as {
      readonly reservationStore: { readonly reserve: (peer: PeerId, address: Multiaddr) => { readonly status: string } }
    }
    const ask = async (ip: string): Promise<string> => {
      const peer = peerIdFromPrivateKey(await generateKeyPair('Ed25519'))
      return reservationStore.reserve(peer, multiaddr(`/ip4/${ip}/tcp/4001`)).status
    }
    const answers = await Promise.all(Array.from({ length: 12 }, async () => await ask('11.22.33.44')))
    expect(answers.filter(status => status === 'OK')).toHaveLength(8)
    expect(await ask('11.22.33.45')).toBe('OK')
    for (let host = 1; host <= 8; host++) for (let i = 0; i < 8; i++) await ask(`11.22.34.${host}`)
    for (let host = 1; host <= 20; host++) expect(await ask(`11.22.35.${host}`)).toBe('OK')
  })

  it('rate-limits requests per host', async () => {
    const [relay, peer] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const connection = await peer.node.dial(relay.node.getMultiaddrs())
    await vi.waitFor(() => {
      expect(relay.node.getConnections()).toHaveLength(1)
    })
    Object.assign(relay.node.getConnections()[0] ?? {}, { remoteAddr: multiaddr('/ip4/11.22.33.44/tcp/4001') })
    const ask = async (): Promise<unknown> => {
      const stream = await connection.newStream('/libp2p/circuit/relay/0.2.0/hop')
      const reader = new StreamReader(stream)
      stream.send(framed(Uint8Array.of(0x08, 0)))
      return await reader.readMessage(65_536, deadline(5000))
    }
    const answers: unknown[] = []
    for (let i = 0; i < 50; i++) answers.push(await ask().catch(() => undefined))
    expect(answers.filter(answer => answer !== undefined).length).toBeLessThan(50)
    expect(answers[0]).toBeDefined()
  })
})
