import { connect } from 'node:net'
import { yamux } from '@chainsafe/libp2p-yamux'
import type { MessageStream, Stream, Upgrader } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { createLibp2p } from 'libp2p'
import { expect, it, onTestFinished, vi } from 'vitest'
import { endpointOf } from '../../../src/network/addresses.ts'
import { BLOB_PROTOCOL, BlobServer } from '../../../src/network/blob-server.ts'
import { HostRates } from '../../../src/network/limits/host-rates.ts'
import { encryption } from '../../../src/network/libp2p/negotiation-limits.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { isKept } from '../../support/memory.ts'
import { bareNode } from '../support/bare-node.ts'
import { FRAME, yamuxHeader } from '../support/carrier.ts'
import { memoryBlobs } from '../support/memory-blobs.ts'
import { until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

it('rejects a rate-limited host before the libp2p upgrade', async () => {
  const node = await bareNode()
  await node.start()
  onTestFinished(async () => await node.stop())
  // Freeze the rate limiter's clock.
  const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => clock.mockRestore())
  const { upgrader } = (node as unknown as { components: { upgrader: Upgrader } }).components
  const upgrade = vi.spyOn(upgrader, 'upgradeInbound')
  const { port } = endpointOf(node.getMultiaddrs()[0]!)!
  for (let i = 0; i < 40; i++) {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined)
    await new Promise(resolve => socket.end().resume().once('close', resolve))
  }
  expect(upgrade).toHaveBeenCalledTimes(10)
})

it('closes a new connection of a throttled host that opens dozens of streams', async () => {
  const SYN = 1
  const a = await rawPeer()
  const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take: () => 60_000, end: () => undefined })
  onTestFinished(() => shares.mockRestore())
  const factory = yamux({ enableKeepAlive: false })()
  const create = factory.createStreamMuxer.bind(factory)
  const lines: MessageStream[] = []
  factory.createStreamMuxer = line => {
    lines.push(line)
    // Mute the muxer: the test writes raw frames.
    return Object.assign(create(line), { send: () => true })
  }
  const untrusted = await createLibp2p({ transports: [tcp()], ...encryption(), streamMuxers: [() => factory] })
  onTestFinished(async () => await untrusted.stop())
  await untrusted.dial(a.node.getMultiaddrs())
  await until(() => a.node.getConnections().length === 1)
  lines[0]?.send(Buffer.concat(Array.from({ length: 40 }, (_, i) => yamuxHeader(1001 + 2 * i, 0, FRAME.window, SYN))))
  await until(() => a.node.getConnections().length === 0)
})

/** Makes new shares wait an hour, as for a host far over its rate limit. */
function throttleNewShares(): void {
  const shares = vi
    .spyOn(HostRates.prototype, 'shareAt')
    .mockReturnValue({ take: () => 3_600_000, end: () => undefined })
  onTestFinished(() => shares.mockRestore())
}

it('releases a connection that closes while throttled', async () => {
  const [a, untrusted] = [await rawPeer(), await rawPeer()]
  throttleNewShares()
  await untrusted.node.dial(a.node.getMultiaddrs())
  const rawConnection = (): Stream | undefined =>
    (a.node.getConnections()[0] as unknown as { maConn: Stream } | undefined)?.maConn
  await until(() => rawConnection()?.readStatus === 'paused')
  const kept = new WeakRef(rawConnection()!)
  for (const { node } of [a, untrusted]) node.getConnections()[0]?.abort(new Error('it has ended'))
  await vi.waitFor(async () => expect(await isKept(kept)).toBe(false), { timeout: 2500 })
})

it('releases a blob stream that closes while throttled', async () => {
  const [{ node }, untrusted] = [await rawPeer(), await rawPeer()]
  const connection = await untrusted.node.dial(node.getMultiaddrs())
  await until(() => node.getConnections().length === 1)
  const init = { node, blobs: memoryBlobs(), local: true, log: createLogger('silent') }
  await new BlobServer({
    ...init,
    authorize: () => false,
    isAllowlisted: () => false,
    onFault: () => undefined
  }).start()
  throttleNewShares()
  const stream = await connection.newStream(BLOB_PROTOCOL)
  const reader = new StreamReader(stream)
  stream.send(framed(BlobRequest.encode({ sha256: new Uint8Array(32).fill(1), offset: 0, length: 1 })))
  await reader.readMessage(256)
  const kept = new WeakRef(node.getConnections()[0]!.streams.find(({ protocol }) => protocol === BLOB_PROTOCOL)!)
  stream.abort(new Error('it has ended'))
  await vi.waitFor(async () => expect(await isKept(kept)).toBe(false), 8000)
})
