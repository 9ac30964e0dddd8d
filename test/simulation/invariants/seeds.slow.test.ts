import { describe, expect, it } from 'vitest'
import { FULL } from '../../support/full.ts'
import { runSeed } from '../world/run-seed.ts'
import { runSeeds } from '../world/run-seeds.ts'

/** `npm run sim` runs thousands. */
const SEEDS = FULL ? 30 : 10
const PER_TEST = 10
/**
 * Regression seeds outside the sample. They cover: a clock set back between starts; a result sent to the result
 * checker after a trusted one; chunks without agreement; a receipt overtaken by "unknown"; a checker verdict on a
 * decided chunk; a forged result for a failing chunk; lost requests; a result without files after its supporters were
 * struck; a lost receipt of an ended job; a verdict on a re-disputed chunk; a coordinator deceived by colluders; a
 * small pool that disagrees; an immediate reveal arriving after its commitment; pay rounded up twice.
 */
const REGRESSION_SEEDS = [
  69, 153, 257, 397, 484, 570, 811, 841, 893, 931, 962, 1009, 1623, 1667, 1740, 2055, 2074, 2281, 3278, 3437, 3805,
  4373, 5721, 6830, 8637, 200_000, 204_311
]

describe('randomized networks under faults and attacks', () => {
  const firsts = Array.from({ length: SEEDS / PER_TEST }, (_, i) => 1 + i * PER_TEST)
  it.each(firsts)(
    `holds all invariants for ${PER_TEST} seeds from %i`,
    async first => {
      let ran = 0
      await runSeeds({ first, count: PER_TEST }, ({ seed, violation }) => {
        ran++
        expect(violation, `npm run sim -- --seed ${seed} --trace`).toBeUndefined()
        return true
      })
      expect(ran).toBe(PER_TEST)
    },
    600_000
  )

  it.runIf(FULL)('passes the regression seeds', async () => {
    for (const seed of REGRESSION_SEEDS)
      expect((await runSeed(seed)).violation, `npm run sim -- --seed ${seed} --trace`).toBeUndefined()
  })

  it('strikes no honest worker that crashed or opposed a coalition in a low-confidence job', async () => {
    for (const seed of [137, 436])
      expect([...(await runSeed(seed)).stats.counts.keys()].filter(what => /^strike .* honest$/.test(what))).toEqual([])
  })

  it('replays a seed to the same trace regardless of earlier runs or process', async () => {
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
