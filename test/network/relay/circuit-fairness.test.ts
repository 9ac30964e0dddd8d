import { multiaddr } from '@multiformats/multiaddr'
import { expect, it, vi } from 'vitest'
import { TokenBucket } from '../../../src/util/limits/rate.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { handleCircuits, behindRelay, circuit, CIRCUIT_ACCEPTED } from '../support/relayed.ts'

/** A peer that the relay sees at this address. */
async function peerAt(relay: RawPeer, ip: string): Promise<RawPeer> {
  const peer = await rawPeer()
  await peer.node.dial(relay.node.getMultiaddrs())
  const connections = () => relay.node.getConnections(peer.node.peerId)
  await until(() => connections().length === 1)
  Object.assign(connections()[0] ?? {}, { remoteAddr: multiaddr(`/ip4/${ip}/tcp/4001`) })
  return peer
}

it('redistributes circuits from a host that holds all of them', async () => {
  // A patient attacker can stay within the rate limit.
  vi.spyOn(TokenBucket.prototype, 'tryTake').mockReturnValue(true)
  const { relay, far } = await behindRelay()
  await handleCircuits(far, stream => stream.send(CIRCUIT_ACCEPTED))
  const taken: Awaited<ReturnType<typeof circuit>>[] = []
  for (let key = 0; key < 8; key++) {
    const untrusted = await peerAt(relay, '11.22.33.66')
    for (let i = 0; i < 8; i++) taken.push(await circuit(untrusted, relay, far))
  }
  expect(taken.filter(({ isOpen }) => isOpen)).toHaveLength(64)
  const worker = await peerAt(relay, '11.22.33.4')
  const own = [await circuit(worker, relay, far), await circuit(worker, relay, far)]
  expect(own.map(({ isOpen }) => isOpen)).toEqual([true, true])
  await until(() => taken.filter(({ stream }) => stream.status === 'open').length === 62)
  expect((await circuit(await peerAt(relay, '11.22.33.66'), relay, far)).isOpen).toBe(false)
  expect(own.map(({ stream }) => stream.status)).toEqual(['open', 'open'])
})
