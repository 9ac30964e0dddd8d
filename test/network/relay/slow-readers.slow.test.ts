import { getEventListeners } from 'node:events'
import type { Socket } from 'node:net'
import { setImmediate, setTimeout as delay } from 'node:timers/promises'
import { type CircuitRelayService, RELAY_V2_HOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { MessageStream, Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { Uint8ArrayList } from 'uint8arraylist'
import { describe, expect, it, vi } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { RESUME_PROTOCOL } from '../../../src/network/circuits/resumption.ts'
import { framed, write } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { isKept } from '../../support/memory.ts'
import { yamuxOf, FRAME, yamuxHeader } from '../support/carrier.ts'
import { startNode, until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { handleCircuits, behindRelay, circuit, type Muxed, CIRCUIT_ACCEPTED } from '../support/relayed.ts'

const MIB = 1024 * 1024
const SMALL_GRANT_BYTES = 1000
const RESET = 8

function grant(stream: Stream, length: number): void {
  const muxed = stream as Muxed
  muxed.recvWindowCapacity += length
  muxed.sendFrame({ type: FRAME.window, flag: 0, streamID: muxed.streamId, length })
}

/** The stream that carries a peer's circuit, with automatic window updates disabled. */
function manualWindowStream({ node }: RawPeer): Muxed {
  const streams = node.getConnections().flatMap(connection => connection.streams)
  const stream = streams.find(({ protocol, direction, writeStatus }) => {
    return protocol.includes('/relay/') && direction === 'inbound' && writeStatus === 'writable'
  })
  return Object.assign(stream as Muxed, { sendWindowUpdate: () => undefined })
}

it.each(['/hop', '/stop'])('a relay does not retain data forwarded from %s', async name => {
  const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
  await handleCircuits(far, stream => stream.send(CIRCUIT_ACCEPTED))
  await circuit(near, relay, far)
  const streams = relay.node.getConnections().flatMap(connection => connection.streams)
  const from = streams.find(it => it.protocol.endsWith(name))!
  const passed = new Promise<WeakRef<object>>(resolve => {
    from.addEventListener('message', ({ data }) => resolve(new WeakRef(data)), { once: true })
  })
  for (let i = 0; i < 4; i++) {
    from.push(new Uint8Array(100))
    await until(() => from.readBufferLength === 0)
  }
  expect(await isKept(await passed)).toBe(false)
})

describe('buffers stay bounded for a slow reader', () => {
  it('that relays for a node serving a blob', async () => {
    const { relay, far, address } = await behindRelay()
    let pieces = 0
    const a = await startNode({ peers: [address], authorize: () => ++pieces > 0 })
    const { sha256 } = await a.blobs.put(new Uint8Array(MIB))
    await until(() => far.node.getConnections().length === 2)
    const stream = await far.node.getConnections()[1]!.newStream(BLOB_PROTOCOL, { runOnLimitedConnection: true })
    stream.addEventListener('message', () => undefined)
    const carrying = manualWindowStream(relay)
    grant(stream, 1024 * MIB)
    const request = BlobRequest.encode({ sha256: new Uint8Array(Buffer.from(sha256, 'hex')), offset: 0, length: MIB })
    for (let i = 0; i < 100; i++) stream.send(framed(request))
    await until(() => pieces > 0)
    for (let i = 0; i < 150; i++) {
      grant(carrying, SMALL_GRANT_BYTES)
      await delay(1)
    }
    expect([carrying.status, pieces > 0]).toEqual(['open', true])
    expect(pieces).toBeLessThan(5)
  })

  it('whose socket accepts one packet at a time', async () => {
    const [a, stranger] = [await rawPeer(), await rawPeer()]
    await stranger.node.handle('/content', () => undefined)
    const stream = await a.node.dialProtocol(stranger.node.getMultiaddrs(), '/content')
    const { maConn: line } = a.node.getConnections()[0] as unknown as { maConn: MessageStream & { socket: Socket } }
    vi.spyOn(line.socket, 'write').mockImplementation(bytes => bytes.length < 16 * 1024)
    Object.assign(stream, { sendWindowCapacity: Infinity, maxMessageSize: MIB / 4 }).send(new Uint8Array(8 * MIB))
    for (let i = 0; i < 200; i++) {
      expect(line.writeBufferLength).toBeLessThan(MIB)
      line.socket.emit('drain')
      await setImmediate()
    }
    expect(stream.writeBufferLength).toBe(0)
  })

  it('behind a relay', async () => {
    const { relay, far, address } = await behindRelay()
    const near = await rawPeer()
    await near.node.dial(multiaddr(address))
    await until(() => far.node.getConnections().length === 2)
    const [from, to] = [
      near.node.getConnections()[0]!.streams.find(it => it.protocol.endsWith('/hop'))!,
      manualWindowStream(far)
    ]
    // The following bytes are not valid connection data.
    Object.assign(to, { onData: () => undefined })
    for (let i = 0; i < 150; i++) {
      if (!from.writableNeedsDrain) from.send(new Uint8Array(64 * 1024))
      grant(to, SMALL_GRANT_BYTES)
      await delay(1)
    }
    const streams = relay.node.getConnections().flatMap(connection => connection.streams)
    expect(to.status).toBe('open')
    expect(Math.max(...streams.map(({ writeBufferLength }) => writeBufferLength))).toBeLessThan(2 * MIB)
  })

  it('by coalescing the fragments that a relay rescans on each drain', async () => {
    const { relay, far, address } = await behindRelay()
    await (await rawPeer()).node.dial(multiaddr(address))
    await until(() => far.node.getConnections().length === 2)
    const streams = relay.node.getConnections().flatMap(connection => connection.streams)
    const [from, to] = ['/hop', '/stop'].map(name => streams.find(it => it.protocol.endsWith(name))!)
    // Keep everything in the write buffer.
    const { writeBuffer } = Object.assign(to!, { processSendQueue: () => true }) as { writeBuffer?: Uint8ArrayList }
    from!.push(new Uint8ArrayList(...Array.from({ length: 100 }, () => new Uint8Array(300))))
    await until(() => to!.writeBufferLength >= 30_000)
    expect([...writeBuffer!].length).toBeLessThan(20)
  })

  it('when a relayed sender writes single bytes', async () => {
    const { relay, far, address } = await behindRelay()
    const near = await rawPeer()
    await near.node.dial(multiaddr(address))
    await until(() => far.node.getConnections().length === 2)
    const hops = ({ node }: RawPeer): Stream[] =>
      node
        .getConnections()
        .find(({ remotePeer }) => [near.peerId, relay.peerId].includes(remotePeer.toString()))!
        .streams.filter(it => it.protocol.endsWith('/hop'))
    const [[from], [atRelay]] = [hops(near), hops(relay)]
    Object.assign(manualWindowStream(far), { onData: () => undefined })
    // More than the receiver's window but less than the relay's buffer.
    for (let i = 0; i < 5; i++) await write(from!, new Uint8Array(64 * 1024))
    // One per turn, because the relay coalesces bursts.
    for (let i = 0; i < 400; i++) {
      from!.send(Buffer.of(0))
      await setImmediate()
    }
    await until(() => atRelay!.readStatus === 'paused')
  })
})

describe('a circuit closes when a peer half-closes and stops reading', () => {
  async function relayed(): Promise<{ relay: RawPeer; far: RawPeer; near: RawPeer; from: Stream }> {
    const { relay, far, address } = await behindRelay()
    const near = await rawPeer()
    await near.node.dial(multiaddr(address))
    await until(() => far.node.getConnections().length === 2)
    const from = near.node.getConnections()[0]!.streams.find(it => it.protocol.endsWith('/hop'))!
    return { relay, far, near, from }
  }

  it('if that peer is the relay', async () => {
    const { relay, near, from } = await relayed()
    // Otherwise it would close when one of its streams is abandoned.
    await until(() => near.node.getConnections()[1]?.streams.every(it => it.protocol === RESUME_PROTOCOL) === true)
    const carrying = Object.assign(manualWindowStream(relay), { onData: () => undefined })
    from.send(new Uint8Array(MIB))
    await carrying.close()
    // The connection itself may resume on another circuit.
    await until(() => from.status !== 'open', 4000)
  })

  it('if that peer is a client of the relay', async () => {
    const { far, near, from } = await relayed()
    const to = Object.assign(manualWindowStream(far), { onData: () => undefined })
    for (let i = 0; i < 5; i++) await write(from, new Uint8Array(64 * 1024))
    await from.close()
    await near.node.stop()
    await until(() => to.status !== 'open', 4000)
  })
})

describe('relay memory', () => {
  it('is released for a circuit that is reset as it opens', async () => {
    const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
    await handleCircuits(far, ({ streamId }) => {
      const frames = [
        yamuxHeader(streamId, CIRCUIT_ACCEPTED.length),
        CIRCUIT_ACCEPTED,
        yamuxHeader(streamId, 0, FRAME.window, RESET)
      ]
      yamuxOf(far).maConn.send(Buffer.concat(frames))
    })
    const { reservations } = relay.node.services['relay'] as CircuitRelayService
    const kept = (): number => getEventListeners(reservations.get(far.node.peerId)!.signal, 'abort').length
    const before = kept()
    await circuit(near, relay, far)
    await near.node.stop()
    await until(() => kept() === before, 2500)
  })

  it.each([
    ['that it was given', false],
    ['whose response it aborted', true]
  ])('is released when a peer disconnects after a reservation %s', async (_, breaksOff) => {
    const [relay, peer] = [await rawPeer({ serveRelay: true }), await rawPeer()]
    const connection = await peer.node.dial(relay.node.getMultiaddrs())
    const { streamId } = (await connection.newStream(RELAY_V2_HOP_CODEC)) as Muxed
    const [RESERVE, flags] = [framed(Uint8Array.of(0x08, 0)).subarray(), breaksOff ? RESET : 0]
    yamuxOf(peer).maConn.send(
      Buffer.concat([yamuxHeader(streamId, RESERVE.length), RESERVE, yamuxHeader(streamId, 0, FRAME.window, flags)])
    )
    await peer.node.services.ping.ping(relay.node.peerId)
    const kept = new WeakRef(relay.node.getConnections()[0]!)
    await peer.node.stop()
    await vi.waitFor(async () => expect(await isKept(kept)).toBe(false), { timeout: 2500 })
  })

  it('is bounded when one end does not read', async () => {
    const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
    const taken = Promise.withResolvers<Muxed>()
    await handleCircuits(far, stream => {
      stream.send(CIRCUIT_ACCEPTED)
      taken.resolve(stream)
    })
    // A high RTT grows the window.
    Object.assign(yamuxOf(relay), { getRTT: () => 10_000 })
    Object.assign((await circuit(near, relay, far)).stream, { handleData: () => undefined })
    const from = await taken.promise
    let sent = 0
    for (let i = 0; i < 100; i++) {
      for (; !from.writableNeedsDrain; sent += 64 * 1024) from.send(new Uint8Array(64 * 1024))
      await delay(5)
    }
    expect(from.status).toBe('open')
    expect(sent).toBeLessThan(1.5 * MIB)
  })

  it('is bounded per host, however many peer ids it uses', async () => {
    const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
    await handleCircuits(far, stream => stream.send(CIRCUIT_ACCEPTED))
    await near.node.dial(relay.node.getMultiaddrs())
    await until(() => relay.node.getConnections().length === 2)
    const remoteAddr = multiaddr('/ip4/11.22.33.44/tcp/4001')
    const [other] = relay.node.getConnections().map(connection => Object.assign(connection, { remoteAddr }))
    // Stands in for the host's other circuits.
    const streams = Array.from({ length: 63 }, () => ({ protocol: RELAY_V2_HOP_CODEC, direction: 'inbound' }))
    Object.defineProperty(other, 'streams', { value: streams })
    expect((await circuit(near, relay, far)).isOpen).toBe(true)
    expect((await circuit(near, relay, far)).isOpen).toBe(false)
  })
})
