import { describe, expect, it } from 'vitest'
import { runSeed } from '../world/run-seed.ts'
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
  it('passes the regression seeds', async () => {
    for (const seed of REGRESSION_SEEDS)
      expect((await runSeed(seed)).violation, `npm run sim -- --seed ${seed} --trace`).toBeUndefined()
  })
})
