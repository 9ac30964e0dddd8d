import * as fc from 'fast-check'
import { expect } from 'vitest'
import { TEST_SEED } from './full.ts'

const MAX_BATCHES = 10

/**
 * Checks a property, and that its inputs have reached the case of interest. One seed can miss a rare case, so further
 * batches run until `isCovered` holds. A counterexample in any batch fails the test.
 */
export async function assertCovered<T>(
  property: fc.Property<T>,
  parameters: fc.Parameters<T>,
  isCovered: () => boolean
): Promise<void> {
  for (let batch = 0; batch < MAX_BATCHES; batch++) {
    await fc.assert(property, { ...parameters, seed: TEST_SEED + batch })
    if (isCovered()) return
  }
  expect.fail(`${MAX_BATCHES} batches of inputs did not cover the case that this property is about`)
}
