import { expect, it } from 'vitest'
import { simulateLab } from './month.ts'

const LAB = { days: 30, volunteers: 8, slots: 1, taskMs: 4 * 3_600_000, cheaters: 0, isFirstMonth: false }

it.each([
  [0.1, 1],
  [0.5, 2],
  [1, 3]
])("accepts no wrong result in a lab's month by default, if a share of %d of the machines breaks", (faulty, seed) => {
  const report = simulateLab({ ...LAB, faulty, seed })
  expect(report.wrongRuns).toBeGreaterThan(0)
  expect(report).toMatchObject({ wrong: 0, revoked: 0 })
})

it('accepts wrong results of such machines if the jobs ask for sampling', () => {
  const { wrong, revoked } = simulateLab({ ...LAB, faulty: 0.5, seed: 2, confidence: 99 })
  expect(wrong + revoked).toBeGreaterThan(0)
})
