import { expect, it, onTestFinished, vi } from 'vitest'
import type { NetworkNode } from '../../../src/network/libp2p/node.ts'
import { bareNode } from '../support/bare-node.ts'

const MINUTE_MS = 60_000

async function started(): Promise<NetworkNode> {
  const node = await bareNode({ profile: 'local' })
  onTestFinished(async () => await node.stop())
  await node.start()
  return node
}

async function meet(node: NetworkNode, other: NetworkNode): Promise<void> {
  const identified = new Promise(resolve => node.addEventListener('peer:identify', resolve, { once: true }))
  await node.dial(other.getMultiaddrs())
  await identified
}

it('expires addresses after an hour unless the peer stays connected or reconnects', async () => {
  vi.useFakeTimers({ toFake: ['Date', 'setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  const [node, stays, returns, leaves] = await Promise.all([started(), started(), started(), started()])
  for (const other of [stays, returns, leaves]) await meet(node, other)
  for (const other of [returns, leaves]) await node.hangUp(other.peerId)

  await vi.advanceTimersByTimeAsync(45 * MINUTE_MS)
  await meet(node, returns)
  await node.hangUp(returns.peerId)
  await vi.advanceTimersByTimeAsync(30 * MINUTE_MS)

  const known = await Promise.all([stays, returns, leaves].map(async ({ peerId }) => await node.peerStore.get(peerId)))
  expect(known.map(({ addresses }) => addresses.length)).toEqual([1, 1, 0])
})
