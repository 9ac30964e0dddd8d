import { describe, it } from 'vitest'
import { TEST_SEED } from '../../support/full.ts'
import { expectOnlyNoiseAccepted } from './noise-and-changes.ts'

describe('the built-in comparator accepts noise and rejects every single change', () => {
  it.each([TEST_SEED, TEST_SEED + 1, TEST_SEED + 2])('in text, arrays and archives, with seed %i', async seed => {
    await expectOnlyNoiseAccepted('numbers', seed)
  })
  it('in Parquet', async () => await expectOnlyNoiseAccepted('parquet', TEST_SEED))
})
