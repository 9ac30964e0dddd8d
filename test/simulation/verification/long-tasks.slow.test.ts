import { describe, expect, it } from 'vitest'
import { simulateLab } from '../lab/month.ts'
import { runCell } from './cell.ts'

describe.each([60_000, 7_200_000])('tasks of %i ms, with three attackers among ten', longTaskMs => {
  it.each(['on-off', 'pairing coalition', 'copier'] as const)('keep the bound against "%s"', attack => {
    const outcome = runCell({ attack, share: 0.3, workers: 10, chunksEach: 40, proven: false, longTaskMs }, 1)
    expect(outcome).toMatchObject({ state: 'COMPLETED', honestBanned: 0, paidForNothing: 0n })
    expect(outcome.wrong).toBeLessThanOrEqual(0.01 * outcome.chunks)
  })
})

it('gives a lab results from volunteers who come, sleep and go, and pays them', () => {
  const lab = { seed: 1, days: 4, volunteers: 24, slots: 1, taskMs: 3_600_000, cheaters: 0, isFirstMonth: false }
  const report = simulateLab({ ...lab, confidence: 99 })
  expect(report).toMatchObject({ wrong: 0, honestBanned: 0 })
  expect(report.yield).toBeGreaterThan(0.5)
  expect(report.unpaid).toBeLessThan(0.01)
})
