import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { planWorkerPools } from '../../src/cluster/cluster.ts'

describe('worker pools', () => {
  it('use one process per worker in a small cluster', () => {
    expect(planWorkerPools({ workers: 3, liars: 1, slow: 1 })).toEqual([
      { first: 1, count: 1, behaviour: 'honest' },
      { first: 2, count: 1, behaviour: 'slow' },
      { first: 3, count: 1, behaviour: 'liar' }
    ])
  })

  it('partition a large cluster into a few processes, grouped by behaviour', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 17, max: 100 }), fc.nat(8), fc.nat(8), (workers, liars, slow) => {
        const pools = planWorkerPools({ workers, liars, slow })
        expect(
          pools.reduce((next, { first, count }) => {
            expect(first).toBe(next)
            return next + count
          }, 1)
        ).toBe(workers + 1)
        expect(pools.every(({ count }) => count >= 1 && count <= 25)).toBe(true)
        for (const [behaviour, count] of [
          ['liar', liars],
          ['slow', slow]
        ] as const) {
          expect(pools.filter(pool => pool.behaviour === behaviour).reduce((sum, pool) => sum + pool.count, 0)).toBe(
            count
          )
        }
        expect(pools.length).toBeLessThanOrEqual(8)
      })
    )
  })
})
