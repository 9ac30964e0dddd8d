import { it } from 'vitest'
import { TEST_SEED } from '../../support/full.ts'
import { expectOnlyNoiseAccepted } from './noise-and-changes.ts'

it('accepts noise and rejects every single change in images, audio and video', async () => {
  await expectOnlyNoiseAccepted('media', TEST_SEED)
})
