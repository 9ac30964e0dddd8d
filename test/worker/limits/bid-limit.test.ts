import { expect, it } from 'vitest'
import { MAX_BIDS_PER_COORDINATOR } from '../../../src/worker/bidding.ts'
import { announceOf, Bench } from '../bench.ts'

it('caps bids for untrusted coordinators and evicts from the host with the most', () => {
  const bench = new Bench()
  Object.assign(bench.state.config, { own: new Set(['own']) })
  const announce = (peer: string, host: string): void => {
    bench.peer = peer
    bench.meet(0, '', host)
    for (let job = 1; job < MAX_BIDS_PER_COORDINATOR; job++) bench.say({ announce: announceOf(`j-${job}`) })
  }
  const bidsOf = (peer: string): number => bench.state.coordinators.get(peer)?.bids.size ?? 0
  const untrustedPeers = Array.from({ length: 32 }, (_, key) => `stranger-${key}`)
  announce('own', 'crowded')
  announce('early', 'first')
  for (const peer of untrustedPeers) announce(peer, 'crowded')
  announce('late', 'second')

  expect(untrustedPeers.reduce((sum, peer) => sum + bidsOf(peer), 0)).toBeLessThan(16 * MAX_BIDS_PER_COORDINATOR)
  expect(['own', 'early', 'late'].map(bidsOf)).toEqual([
    MAX_BIDS_PER_COORDINATOR,
    MAX_BIDS_PER_COORDINATOR,
    MAX_BIDS_PER_COORDINATOR
  ])
  // An honest coordinator behind the same NAT.
  bench.peer = 'neighbour'
  bench.meet(0, '', 'crowded')
  announce('another', 'crowded')
  bench.peer = 'neighbour'
  expect(bench.lease(0, 1n)?.decline).toBeUndefined()
})
