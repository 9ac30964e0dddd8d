import { expect, it } from 'vitest'
import { LIMITS } from '../../src/model/limits.ts'
import { reason } from '../../src/model/reasons.ts'

it('truncates a long reason in the middle to fit a message', () => {
  const { text } = reason('CHUNK_FAILED', `first ${'x'.repeat(LIMITS.reasonChars)} last`)
  expect(text.length).toBeLessThanOrEqual(LIMITS.reasonChars)
  expect(text).toMatch(/^first x+ … x+ last$/)
})
