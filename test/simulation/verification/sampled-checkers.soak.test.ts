import { describe, expect, it } from 'vitest'
import { runCell } from './cell.ts'

const SEEDS = [1, 2, 3, 4]

// The manual allows three proven cheaters to exceed 1 % of a job of fewer than 3,000 chunks.
describe.each(['sampled', 'plausibility'] as const)('a %s checker, 30 % attackers that change keys', checker => {
  it.each(['quick coalition', 'on-off', 'paid at once'] as const)('accepts at most 1 % wrong results: %s', attack => {
    const cell = { attack, share: 0.3, workers: 10, chunksEach: 400, proven: false, checker }
    const outcomes = SEEDS.map(seed => runCell(cell, seed))
    for (const outcome of outcomes) expect(outcome).toMatchObject({ state: 'COMPLETED', honestBanned: 0 })
    const total = (key: 'wrong' | 'checks' | 'chunks'): number => outcomes.reduce((sum, it) => sum + it[key], 0)
    expect(total('wrong') / total('chunks')).toBeLessThanOrEqual(0.01)
    expect(total('checks') / total('chunks')).toBeLessThan(0.5)
  })
})
