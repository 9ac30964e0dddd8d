import { expect, it } from 'vitest'
import { maxUndetected } from '../../src/verification/sample-bound.ts'

it.each([
  [4, 20, 9],
  [120, 2000, 47],
  [600, 10_000, 48],
  [0, 20, 20],
  [20, 20, 0]
])('gives the hypergeometric bound: %i of %i checked leaves up to %i wrong', (audited, size, wrong) => {
  expect(maxUndetected([{ size, audited, batches: 1 }], 0.05)).toBe(wrong)
})

it('assumes that wrong results lie in the batch with the thinnest sample', () => {
  const samples = [
    { size: 20, audited: 19, batches: 100 },
    { size: 20, audited: 4, batches: 1 }
  ]
  expect(maxUndetected(samples, 0.05)).toBe(9)
})
