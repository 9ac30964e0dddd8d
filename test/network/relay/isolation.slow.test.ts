import type { Socket } from 'node:net'
import { setImmediate } from 'node:timers/promises'
import { RELAY_V2_HOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Stream } from '@libp2p/interface'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { HostRates } from '../../../src/network/limits/host-rates.ts'
import { markRelayCircuit } from '../../../src/network/libp2p/negotiation-limits.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { yamuxOf, FRAME, yamuxHeader, sendEncrypted } from '../support/carrier.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { handleCircuits, behindRelay, circuit, type Muxed, CIRCUIT_ACCEPTED } from '../support/relayed.ts'

const [SYN, FIN] = [1, 4]
const ONE_READ_BYTES = 64 * 1024

/** Opens circuits from untrusted peers and returns the streams at both ends. */
async function circuits(relay: RawPeer, far: RawPeer, keys: number): Promise<{ from: Stream[]; to: Muxed[] }> {
  const [from, to]: [Stream[], Muxed[]] = [[], []]
  await handleCircuits(far, stream => {
    markRelayCircuit(stream)
    stream.send(CIRCUIT_ACCEPTED)
    to.push(stream)
  })
  for (let key = 0; key < keys; key++) {
    const near = await rawPeer()
    for (let i = 0; i < 4; i++) from.push((await circuit(near, relay, far)).stream)
  }
  return { from, to }
}

function socketOf({ node }: RawPeer): Socket {
  return (node.getConnections()[0] as unknown as { maConn: { socket: Socket } }).maConn.socket
}

describe('an untrusted peer cannot break the connection between a node and its relay', () => {
  it('with tiny frames that the node does not read', async () => {
    const { relay, far } = await behindRelay()
    const [stream] = (await circuits(relay, far, 1)).to as [Muxed]
    stream.pause()
    // Send them as if forwarded by the relay.
    const byte = Buffer.concat([yamuxHeader(stream.streamId, 1), Buffer.of(0)])
    yamuxOf(relay).maConn.send(Buffer.alloc(17_000 * byte.length, byte))
    await until(() => stream.status !== 'open')
    expect(far.node.getConnections().map(({ status }) => status)).toEqual(['open'])
  })

  it('by saturating it', async () => {
    const BYTES = 250_000
    const { relay, far } = await behindRelay()
    const { from, to } = await circuits(relay, far, 10)
    let received = 0
    for (const stream of to) stream.addEventListener('message', ({ data }) => (received += data.byteLength))
    const socket = socketOf(far)
    const line = relay.node.getConnections(far.node.peerId)[0]!
    socket.pause()
    for (const stream of from) stream.send(new Uint8Array(BYTES))
    await until(() => line.streams.filter(({ writeBufferLength }) => writeBufferLength > 0).length >= 10)
    socket.resume()
    await until(() => received === from.length * BYTES || line.status !== 'open')
    expect(line.status).toBe('open')
  })

  it('by requesting many circuits while the node throttles the relay', async () => {
    let waitMs = 0
    const shares = vi
      .spyOn(HostRates.prototype, 'shareAt')
      .mockReturnValue({ take: () => waitMs, end: () => undefined })
    onTestFinished(() => shares.mockRestore())
    const { relay, far } = await behindRelay()
    shares.mockRestore()
    const [stream] = (await circuits(relay, far, 1)).to as [Muxed]
    const [line] = far.node.getConnections()
    const nears = await Promise.all(Array.from({ length: 8 }, async () => await rawPeer()))
    for (const { node } of nears) await node.dial(relay.node.getMultiaddrs())
    stream.pause()
    socketOf(far).pause()
    // The per-host maximum of circuits, plus tiny frames forwarded one by one.
    const asked = Promise.allSettled(
      nears.flatMap(near => [1, 2, 3, 4].map(async () => await circuit(near, relay, far)))
    )
    await until(() => relay.node.getConnections(far.node.peerId)[0]!.streams.length >= 36)
    sendEncrypted(relay, Buffer.concat([yamuxHeader(stream.streamId, 1), Buffer.of(0)]), 4000)
    waitMs = 50
    // Deliver it in one read, as on a busy node: a throttling node does not read again.
    await until(() => socketOf(far).read(ONE_READ_BYTES) !== null)
    await until(() => stream.readBufferLength > 0 || line?.status !== 'open')
    waitMs = 0
    await asked
    expect(line?.status).toBe('open')
  })
})

it('a relay coalesces a burst of tiny frames and flushes them before the FIN', async () => {
  const PIECES = 4000
  const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
  const lengths: number[] = []
  const ended = Promise.withResolvers<unknown>()
  await handleCircuits(far, stream => {
    stream.send(CIRCUIT_ACCEPTED)
    stream.addEventListener('message', ({ data }) => lengths.push(data.byteLength))
    stream.addEventListener('remoteCloseWrite', ended.resolve)
  })
  const { streamId } = (await circuit(near, relay, far)).stream as Muxed
  const byte = Buffer.concat([yamuxHeader(streamId, 1), Buffer.of(0)])
  const end = yamuxHeader(streamId, 0, FRAME.window, FIN)
  yamuxOf(near).maConn.send(Buffer.concat([Buffer.alloc(PIECES * byte.length, byte), end]))
  await ended.promise
  expect(lengths.reduce((sum, length) => sum + length, 0)).toBe(PIECES)
  expect(lengths.length).toBeLessThan(10)
})

it('a relay coalesces trickled bytes, since each frame costs CPU at both nodes', async () => {
  const PIECES = 3000
  const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
  const lengths: number[] = []
  await handleCircuits(far, stream => {
    stream.send(CIRCUIT_ACCEPTED)
    stream.addEventListener('message', ({ data }) => lengths.push(data.byteLength))
  })
  const { stream } = await circuit(near, relay, far)
  // Freeze the clock, or a slow machine would stay within the rate limit.
  const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => clock.mockRestore())
  for (let i = 0; i < PIECES; i++) {
    stream.send(Buffer.of(0))
    await setImmediate()
  }
  await until(() => lengths.reduce((sum, length) => sum + length, 0) === PIECES)
  expect(lengths.length).toBeLessThan(PIECES / 2)
})

it('a relay does not throw when forwarding for a sender that is over its CPU budget', async () => {
  const [{ relay, far }, near] = [await behindRelay(), await rawPeer()]
  await handleCircuits(far, stream => void stream.send(CIRCUIT_ACCEPTED))
  const connection = await near.node.dial(relay.node.getMultiaddrs())
  const stream = (await yamuxOf(near).createStream()) as Muxed
  const reader = new StreamReader(stream)
  const id = far.node.peerId.toMultihash().bytes
  // Send the request with the protocol name, so that the next frame is charged as the request.
  const said = [`/multistream/1.0.0\n`, `${RELAY_V2_HOP_CODEC}\n`, [8, 1, 18, id.length + 2, 10, id.length, ...id]]
  stream.send(Buffer.concat(said.map(message => framed(Buffer.from(message)).subarray())))
  for (const _ of said) await reader.readMessage(100)
  const thrown = vi.fn()
  process.on('uncaughtExceptionMonitor', thrown)
  onTestFinished(() => void process.off('uncaughtExceptionMonitor', thrown))
  const pings = Array.from({ length: 1000 }, () => yamuxHeader(0, 0, FRAME.ping, SYN))
  Object.assign(yamuxOf(near), { handlePing: () => undefined })
  yamuxOf(near).maConn.send(Buffer.concat([yamuxHeader(stream.streamId, 2), Buffer.of(100, 0), ...pings]))
  await until(() => connection.status !== 'open')
  expect(thrown).not.toHaveBeenCalled()
})
