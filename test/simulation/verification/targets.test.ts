import { describe, expect, it } from 'vitest'
import { CONFIRMING_SEEDS, judge, type Run, suspectCells } from './targets.ts'

const CELL = { attack: 'naive', share: 0.3, workers: 10, chunksEach: 500, proven: false } as const
const OUTCOME = {
  seed: 1,
  state: 'COMPLETED',
  chunks: 5000,
  wrong: 50,
  maxWrong: 50,
  executions: 6000,
  checks: 0,
  honestBanned: 0,
  faultyBanned: 0,
  paidForNothing: 0n
}

describe('verification targets', () => {
  it.each<[string, Partial<Run['cell']>, Partial<Run['outcome']>, boolean]>([
    ['one wrong result in a hundred', {}, {}, true],
    ['just over one wrong result in a hundred', {}, { wrong: 51 }, false],
    ['any error rate with two fifths of attackers', { share: 0.4 }, { wrong: 500 }, true],
    ['1.2 executions among the honest', { share: 0 }, {}, true],
    ['over 1.2 executions among the honest', { share: 0 }, { executions: 6001 }, false],
    ['1.1 executions among the proven', { share: 0, proven: true }, { executions: 5500 }, true],
    ['over 1.1 executions among the proven', { share: 0, proven: true }, { executions: 5501 }, false],
    ['an honest worker banned', {}, { honestBanned: 1 }, false],
    ['a unit for a copier', { attack: 'copier' }, { paidForNothing: 1n }, false],
    ['a short job within its stated bound', { isShort: true }, {}, true],
    ['an unfinished job', {}, { state: 'RUNNING' }, false]
  ])('classify %s correctly', (_, cell, outcome, passes) => {
    expect(
      judge([{ cell: { ...CELL, ...cell }, outcome: { ...OUTCOME, ...outcome } }]).every(({ passed }) => passed)
    ).toBe(passes)
  })
})

describe('the share of wrong results', () => {
  it('is aggregated over seeds but not across cells', () => {
    const run = (seed: number, wrong: number, workers = 4): Run => ({
      cell: { ...CELL, workers },
      outcome: { ...OUTCOME, seed, chunks: 200, wrong }
    })
    const wrongOf = (runs: readonly Run[]): boolean | undefined =>
      judge(runs).find(({ target }) => target.startsWith('wrong'))?.passed
    expect(wrongOf([run(1, 4)])).toBe(false)
    expect(wrongOf([run(1, 4), run(2, 0)])).toBe(true)
    expect(wrongOf([run(1, 4), run(2, 1)])).toBe(false)
    expect(wrongOf([run(1, 4), run(2, 0, 10)])).toBe(false)
  })
})

describe('a rate', () => {
  const runsWith = (wrong: number[], cell = {}) =>
    wrong.map((count, seed) => ({ cell: { ...CELL, ...cell }, outcome: { ...OUTCOME, seed, wrong: count } }))
  const passes = (runs: Run[]) => judge(runs).every(({ passed }) => passed)
  const around = (mean: number) => Array.from({ length: CONFIRMING_SEEDS }, (_, i) => mean + (i % 2 === 0 ? 10 : -10))

  it('above its bound in a small sample asks for more seeds', () => {
    expect(suspectCells(runsWith([60]))).toEqual([CELL])
    expect(suspectCells(runsWith([40]))).toEqual([])
    expect(suspectCells(runsWith(around(60)))).toEqual([])
  })

  it('fails only beyond what chance explains', () => {
    expect(passes(runsWith(around(55)))).toBe(true)
    expect(passes(runsWith(around(65)))).toBe(false)
  })

  it.each([
    [8, true],
    [15, false]
  ])('of %i in 100 short jobs beyond their stated bound passes: %s', (broken, expected) => {
    const wrong = Array.from({ length: 100 }, (_, i) => (i < broken ? 51 : 50))
    expect(passes(runsWith(wrong, { isShort: true }))).toBe(expected)
  })
})
