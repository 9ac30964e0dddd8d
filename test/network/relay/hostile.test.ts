import { RELAY_V2_HOP_CODEC, RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection, MessageStream, Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'

/** A response that grants a reservation until the year 2242. */
const RESERVED = Buffer.of(0x08, 2, 0x1a, 6, 0x08, 0x80, 0x80, 0x80, 0x80, 0x20, 0x28, 100)
/** A response that accepts a circuit. */
const CONNECTED = Buffer.of(0x08, 2, 0x28, 100)

/** A relay whose requests the test handles. */
async function fakeRelay(onAsked: (stream: Stream, connection: Connection) => void): Promise<RawPeer> {
  const relay = await rawPeer()
  await relay.node.handle(RELAY_V2_HOP_CODEC, async (stream, connection) => {
    await new StreamReader(stream).readMessage(100)
    onAsked(stream, connection)
  })
  return relay
}

function addressOf({ node }: RawPeer): string {
  return String(node.getMultiaddrs()[0])
}

async function listenAt({ node }: RawPeer, relay: RawPeer): Promise<void> {
  await node.services.own.listen(`${addressOf(relay)}/p2p-circuit`)
}

describe('a malicious relay', () => {
  it('leaves no reservation when it disconnects as it responds', async () => {
    const peer = await rawPeer()
    const relay = await fakeRelay((stream, connection) => {
      const { maConn, muxer } = connection as Connection & {
        readonly maConn: { readonly socket: { cork: () => void; uncork: () => void } }
        readonly muxer: { readonly maConn: MessageStream }
      }
      maConn.socket.cork()
      stream.send(framed(RESERVED))
      muxer.maConn.send(Buffer.alloc(12, 9))
      setImmediate(() => maConn.socket.uncork())
    })
    await listenAt(peer, relay).catch(() => undefined)
    await until(() => peer.node.getConnections().length === 0)
    expect(peer.node.services.relays.reservationExpiry(relay.peerId)).toBeUndefined()
    expect(peer.node.services.own.relayed()).toEqual([])
  })

  it('has only the first of its thousands of addresses parsed', async () => {
    const addresses = Array.from({ length: 1600 }, (_, i) => Buffer.of(0x12, 8, 4, 11, 9, i >> 8, i & 255, 6, 1, 1))
    const reservation = framed(Buffer.concat([Buffer.of(0x08, 1), ...addresses])).subarray()
    const answer = Buffer.concat([Buffer.of(0x08, 2, 0x1a), reservation, Buffer.of(0x28, 100)])
    const [peer, relay] = [await rawPeer(), await fakeRelay(stream => stream.send(framed(answer)))]
    const { remoteAddr } = await peer.node.dial(relay.node.getMultiaddrs())
    const reads = vi.spyOn(Object.getPrototypeOf(remoteAddr) as typeof remoteAddr, 'getComponents')
    await listenAt(peer, relay)
    expect(reads.mock.calls.length).toBeLessThan(800)
  })

  // libp2p would parse the junk byte by byte as a length, blocking the event loop for seconds.
  it('cannot open a circuit with junk appended to its response', async () => {
    const [peer, far] = [await rawPeer(), await rawPeer()]
    const heard = Promise.withResolvers<unknown>()
    const relay = await fakeRelay(stream => {
      new StreamReader(stream).readSome(100).then(heard.resolve, () => heard.resolve(undefined))
      stream.send(framed(CONNECTED, Buffer.alloc(100, 0xff)))
    })
    peer.node.dial(multiaddr(`${addressOf(relay)}/p2p-circuit/p2p/${far.peerId}`)).catch(() => undefined)
    expect(await heard.promise).toBeUndefined()
  })

  // They would be attributed to the other relay while bypassing its per-host rate limit.
  it('cannot deliver circuits through another relay of the node', async () => {
    const [peer, honest] = [await rawPeer(), await rawPeer({ serveRelay: true })]
    const hostile = await fakeRelay(stream => stream.send(framed(RESERVED)))
    for (const relay of [honest, hostile]) await listenAt(peer, relay)
    const through = multiaddr(`${addressOf(honest)}/p2p-circuit/p2p/${peer.peerId}`)
    const connection = await hostile.node.dial(through, { force: true })
    const stream = await connection.newStream(RELAY_V2_STOP_CODEC, { runOnLimitedConnection: true })
    const answer = new StreamReader(stream).readMessage(100).catch(() => undefined)
    const id = honest.node.peerId.toMultihash().bytes
    if (stream.status === 'open') stream.send(framed(Buffer.of(8, 0, 18, id.length + 2, 10, id.length, ...id)))
    expect(await answer).toBeUndefined()
  })

  // Each hop would be kept as the relay of the next, bypassing all connection limits.
  it('is never chained behind another relay, even if also connected directly', async () => {
    const [peer, first, second] = [await rawPeer(), await rawPeer({ serveRelay: true }), await rawPeer()]
    const asked = vi.fn((stream: Stream) => stream.abort(new Error('no')))
    await second.node.handle(RELAY_V2_HOP_CODEC, asked, { runOnLimitedConnection: true })
    await listenAt(second, first)
    const relayed = await peer.node.dial(multiaddr(`${addressOf(first)}/p2p-circuit/p2p/${second.peerId}`))
    // Simulate a relay that declares no limits.
    relayed.limits = undefined
    await second.node.dial(peer.node.getMultiaddrs(), { force: true })
    await until(() => peer.node.getConnections(second.node.peerId).length === 2)
    const far = multiaddr(`${addressOf(second)}/p2p-circuit/p2p/${(await rawPeer()).peerId}`)
    await expect(peer.node.dial(far)).rejects.toThrow()
    expect(asked).not.toHaveBeenCalled()
  })

  it('cannot cancel a request to another relay by responding late', async () => {
    const [peer, honest] = [await rawPeer(), await rawPeer({ serveRelay: true })]
    const asked = Promise.withResolvers<Stream>()
    const late = listenAt(peer, await fakeRelay(asked.resolve))
    const stream = await asked.promise
    await peer.node.dial(honest.node.getMultiaddrs())
    void listenAt(peer, honest)
    stream.send(framed(RESERVED))
    await late
    await until(() => peer.node.services.relays.reservationExpiry(honest.peerId) !== undefined)
  })
})

describe('a relay reservation', () => {
  it('is renewed after a refusal and dropped on expiry', async () => {
    const limits = vi.spyOn(LIMITS as { relayReservationMs: number }, 'relayReservationMs', 'get').mockReturnValue(1500)
    onTestFinished(() => limits.mockRestore())
    const peer = await rawPeer()
    const hadReservation: boolean[] = []
    const told = (peer.node.services.relays.onNotRenewed = vi.fn())
    const relay = await fakeRelay(stream => {
      hadReservation.push(peer.node.services.own.relayed().length > 0)
      if (hadReservation.length === 1 || hadReservation.length === 3) stream.send(framed(RESERVED))
      else stream.abort(new Error('busy'))
    })
    // Freeze the clock, so that the reservation outlasts three renewals on any machine.
    const now = Date.now()
    const clock = vi.spyOn(Date, 'now').mockReturnValue(now)
    const intervals = vi.spyOn(globalThis, 'setInterval')
    await listenAt(peer, relay)
    expect(intervals).toHaveBeenCalledWith(expect.any(Function), 250)
    await until(() => hadReservation.length >= 4)
    expect(peer.node.services.relays.reservationExpiry(relay.peerId)).toBe(now + 1500)
    clock.mockRestore()
    await until(() => peer.node.services.own.relayed().length === 0)
    expect(hadReservation.slice(0, 4)).toEqual([false, true, true, true])
    expect(told).toHaveBeenCalledWith(relay.peerId, expect.any(Error))
  })
})
