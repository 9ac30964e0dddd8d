import { describe, expect, it } from 'vitest'
import { type Award, Awards } from '../../src/coordinator/awards.ts'

const award = (worker: string, slots = 1): Award => ({ worker, slots, price: 1n, estimatedMs: 1, validUntil: 1 })

describe('Awards', () => {
  it('tracks the total slot count', () => {
    const awards = new Awards()
    expect(awards.slots).toBe(1)
    awards.set('a', award('a', 2)).set('b', award('b', 3)).set('a', award('a', 4))
    expect(awards.slots).toBe(7)
    awards.delete('a')
    awards.delete('a')
    expect(awards.slots).toBe(3)
    awards.clear()
    expect(awards.slots).toBe(1)
  })
})
