import type { Stream } from '@libp2p/interface'
import { expect, it, onTestFinished, vi } from 'vitest'
import { HostRates } from '../../../src/network/limits/host-rates.ts'
import { yamuxOf, FRAME, yamuxHeader } from '../support/carrier.ts'
import { until } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'
import type { Muxed } from '../support/relayed.ts'

const GRANTS = 20

/** Returns a getter for the CPU cost charged from now on, in microseconds. */
function watchCost(): () => number {
  let cost = 0
  const take = (amount: number): number => {
    cost += Math.max(0, amount)
    return 0
  }
  const shares = vi.spyOn(HostRates.prototype, 'shareAt').mockReturnValue({ take, end: () => undefined })
  onTestFinished(() => shares.mockRestore())
  return () => cost
}

/** The microseconds charged for a window update of `bytes` while data is waiting to be sent. */
async function costOfGrant(bytes: number): Promise<number> {
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  const cost = watchCost()
  let sending: Stream | undefined
  await a.node.handle('/content', stream => {
    sending = stream
  })
  const stream = (await stranger.node.dialProtocol(a.node.getMultiaddrs(), '/content')) as Muxed
  await until(() => sending !== undefined && a.node.getConnections()[0]!.streams.length === 1)
  Object.assign(stream, { sendWindowUpdate: () => undefined, recvWindowCapacity: Infinity })
  sending!.send(new Uint8Array(4 * 2 ** 20))
  await until(() => stream.readBufferLength > 250_000)
  const before = cost()
  yamuxOf(stranger).maConn.send(Buffer.alloc(GRANTS * 12, yamuxHeader(stream.streamId, bytes, FRAME.window)))
  await stranger.node.services.ping.ping(a.node.peerId)
  return (cost() - before) / GRANTS
}

it('charges extra for tiny window updates', async () => {
  expect(await costOfGrant(13)).toBeGreaterThan(1000)
})

it('charges extra for oversized window updates', async () => {
  expect(await costOfGrant(8 * 2 ** 20)).toBeGreaterThan(1000)
})

it('does not charge extra for normal window updates', async () => {
  expect(await costOfGrant(128 * 1024)).toBeLessThan(1000)
})

it('charges for each repeated GoAway', async () => {
  const GO_AWAYS = 1000
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  const cost = watchCost()
  await stranger.node.services.ping.ping(a.node.getMultiaddrs())
  yamuxOf(stranger).maConn.send(Buffer.alloc(GO_AWAYS * 12, yamuxHeader(0, 0, FRAME.farewell)))
  await until(() => cost() > GO_AWAYS * 100)
})

it('sends no window update for short frames, even on an unacknowledged stream', async () => {
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  await stranger.node.handle('/content', () => undefined)
  const connection = await a.node.dial(stranger.node.getMultiaddrs())
  await until(() => stranger.node.getConnections().length === 1)
  const muxer = yamuxOf(stranger) as unknown as { _newStream: (...about: unknown[]) => object }
  const make = muxer._newStream.bind(muxer)
  muxer._newStream = (...about) => Object.assign(make(...about), { getSendFlags: () => 0 })
  const stream = (await connection.newStream('/content')) as Muxed
  const sent = vi.spyOn(stream, 'sendFrame')
  const frame = Buffer.concat([yamuxHeader(stream.streamId, 1), Buffer.of(7)])
  yamuxOf(stranger).maConn.send(Buffer.alloc(GRANTS * frame.length, frame))
  await until(() => stream.readBufferLength === GRANTS)
  expect(sent).not.toHaveBeenCalled()
})
