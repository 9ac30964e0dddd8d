import { describe, expect, it } from 'vitest'
import { SOAK } from '../support/full.ts'
import { fuzz } from './run.ts'
import { targets } from './targets.ts'

const FRAMES = SOAK ? 3000 : 700
const SEED = 20_261

describe('fuzzing', () => {
  for (const { name, open } of targets) {
    it(`${name}: accepts or cleanly rejects each input, without leaking memory`, async () => {
      const { inputs, taken, grownBy } = await fuzz(await open(), FRAMES, SEED)
      expect(taken).toBeGreaterThan(0)
      expect(taken).toBeLessThan(inputs)
      expect(grownBy).toBeLessThan(16 * 2 ** 20)
    })
  }
})
