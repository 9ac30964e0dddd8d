import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { LogCapture } from '../../src/runtime/log-capture.ts'
import { GAP_MARK } from '../../src/runtime/log-tail.ts'

function capture(limit: number, pieces: readonly Uint8Array[]) {
  let forwarded = ''
  const logs = new LogCapture(limit, (_, text) => (forwarded += text))
  for (const piece of pieces) logs.add('stderr', piece)
  logs.end()
  return { ...logs.end(), forwarded }
}

it('keeps a stream whole, or its start and its end with a mark between', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 20 }), fc.array(fc.string({ maxLength: 30 })), (half, pieces) => {
      const all = pieces.join('')
      const truncated = all.length > 2 * half
      const stderr = truncated ? all.slice(0, half) + GAP_MARK + all.slice(-half) : all
      const bytes = pieces.map(piece => Buffer.from(piece))
      expect(capture(2 * half, bytes)).toEqual({ stdout: '', stderr, truncated, forwarded: stderr })
    })
  )
})

it('damages no character', () => {
  expect(capture(10, [Buffer.from('ü'.repeat(5))]).stderr).toBe('üüüüü')
  expect(capture(10, [Buffer.from('ü'.repeat(9))]).stderr).toBe(`üü${GAP_MARK}üü`)
})
