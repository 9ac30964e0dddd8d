import { describe, expect, it } from 'vitest'
import { FULL } from '../support/full.ts'
import { runSeed } from './world/run-seed.ts'
import { runSeeds } from './world/run-seeds.ts'

const SEEDS = FULL ? 10_000 : 10
const PER_TEST = FULL ? 500 : 10
/**
 * Seeds beyond the sample that found something: a clock set back between two starts, a result shown to a script that
 * judges after a trusted one, chunks on which nobody agreed, a receipt overtaken by "unknown", a verdict of the script
 * about a chunk that was decided, a made-up result for a chunk on which the app fails, requests that were not heard, a
 * result without its files after its supporters were struck, a lost receipt of a job that had ended, a verdict of a
 * chunk that is in dispute again, a coordinator that liars have fooled, few workers that contradict each other, a
 * result shown at once that came after its commitment, pay that was rounded up twice.
 */
const FOUND = [
  69, 153, 257, 397, 484, 570, 811, 841, 893, 931, 962, 1009, 1623, 1667, 1740, 2055, 2074, 2281, 3278, 3437, 3805,
  4373, 5721, 6830, 8637, 200_000, 204_311
]

describe('whole networks under faults and attacks', () => {
  const firsts = Array.from({ length: SEEDS / PER_TEST }, (_, i) => 1 + i * PER_TEST)
  it.each(firsts)(
    `keeps every promise, from seed %i on for ${PER_TEST}`,
    async first => {
      let ran = 0
      await runSeeds({ first, count: PER_TEST }, ({ seed, violation }) => {
        ran++
        expect(violation, `npm run sim -- --seed ${seed} --trace`).toBeUndefined()
        return true
      })
      expect(ran).toBe(PER_TEST)
    },
    FULL ? 600_000 : 120_000
  )

  it.runIf(FULL)('keeps what was broken once', async () => {
    for (const seed of FOUND)
      expect((await runSeed(seed)).violation, `npm run sim -- --seed ${seed} --trace`).toBeUndefined()
  })

  it('strikes no honest worker that crashed, or stood against a coalition in a job that is content with little', async () => {
    for (const seed of [137, 436])
      expect([...(await runSeed(seed)).stats.counts.keys()].filter(what => /^strike .* honest$/.test(what))).toEqual([])
  })

  it('replays a seed to the same trace, whatever ran before, and in another process', async () => {
    const once = await runSeed(7)
    await runSeed(8)
    const again = await runSeed(7)
    expect(again.digest).toBe(once.digest)
    expect(again.events).toBe(once.events)
    expect((await runSeed(8)).digest).not.toBe(once.digest)
    await runSeeds({ first: 7, count: 1 }, elsewhere => {
      expect(elsewhere.digest).toBe(once.digest)
      return true
    })
  })
})
