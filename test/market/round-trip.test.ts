import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { prefetchDepth, updateRoundTrip } from '../../src/market/estimate.ts'

/**
 * Simulates a one-slot worker that is refilled to the prefetch depth at each commit. Returns the mean idle time per
 * chunk and the final depth.
 */
function feed(
  roundTripMs: number,
  chunkMs: number,
  chunks: number
): { readonly idleMs: number; readonly depth: number } {
  const oneWayMs = roundTripMs / 2
  let [known, depth, slotEnds, slotFreeAt, idleMs] = [0, 1, 0, 0, 0]
  const leases: number[] = [0]
  for (let i = 0; i < chunks; i++) {
    const leasedAt = leases.shift() ?? 0
    const begins = Math.max(slotEnds, leasedAt + oneWayMs)
    if (i >= chunks / 2) idleMs += begins - slotEnds
    slotEnds = begins + chunkMs
    const committedAt = slotEnds + oneWayMs
    known = updateRoundTrip(known, { leasedAt, slotFreeAt, committedAt, ranMs: chunkMs })
    slotFreeAt = committedAt
    depth = prefetchDepth({ roundTripMs: known, chunkMs, chunksLeft: 100_000, workers: 1 })
    while (leases.length < depth) leases.push(committedAt)
  }
  return { idleMs: idleMs / (chunks / 2), depth }
}

describe('the lease round-trip estimate', () => {
  it('learns from idle slots and keeps idle time low', async () => {
    await fc.assert(
      fc.property(
        fc.double({ min: 1, max: 300, noNaN: true }),
        fc.double({ min: 100, max: 2000, noNaN: true }),
        (roundTripMs, chunkMs) => {
          expect(feed(roundTripMs, chunkMs, 400).idleMs).toBeLessThan(0.1 * chunkMs)
        }
      )
    )
  })

  it('excludes queueing time, so long chunks are prefetched one ahead', () => {
    expect(feed(1, 100, 1000).depth).toBe(2)
    expect(feed(60, 10_000, 1000).depth).toBe(2)
  })
})
