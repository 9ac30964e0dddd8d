import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { ruleFinder } from '../../../src/data/compare/rules.ts'
import type { CompareRule } from '../../../src/model/comparison.ts'
import { narrowGlob } from '../../../src/data/compare/globs.ts'
import { compareRulesOf } from '../../../src/model/job-comparison.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { isNamedLikeLog, globOf, proposedRule, withProposedRules } from '../../../src/model/proposed-rules.ts'
import { compare } from './compare.ts'

const lines = (count: number, line: (i: number) => string | number): string =>
  Array.from({ length: count }, (_, i) => `${line(i)}\n`).join('')
/** Spread over 0 to 1. */
const uniform = (i: number): number => (Math.sin(i + 1) + 1) / 2

describe('the default rule', () => {
  const fill = (i: number, marker: string, value: number): string => (i % 5 < 3 ? marker : value.toFixed(4))

  it.each<[string, (isChanged: boolean) => string]>([
    ['every date moved by 200 days', c => lines(10, i => (2_460_000 + 30 * uniform(i) + (c ? 200 : 0)).toFixed(5))],
    ['a Unix time moved by a day', c => lines(20, i => 1.7e9 + 600 * i + uniform(i) + (c && i === 3 ? 86_400 : 0))],
    [
      'a northing moved by 400 m',
      c => lines(20, i => (5.3e6 + 900 * uniform(i) + (c && i === 3 ? 400 : 0)).toFixed(2))
    ],
    ['a longitude moved by 0.01', c => lines(20, i => (151 + uniform(i) + (c && i === 3 ? 0.01 : 0)).toFixed(5))],
    ['an amount moved by 20', c => lines(20, i => (25e4 + 9000 * uniform(i) + (c && i === 3 ? 20 : 0)).toFixed(2))],
    ['a small p-value', c => lines(9, i => (i === 3 ? (c ? 4.1e-5 : 3.2e-19) : uniform(i)))],
    ['one of three digits', c => lines(9, i => (i === 3 ? (c ? 4.1e-5 : 3.2e-19) : uniform(i)).toExponential(2))],
    ['several small p-values', c => lines(30, i => (i % 9 === 3 ? (c ? 3e-5 : 1e-30) : uniform(i)))],
    ['a small value among large ones', c => `aic 96430.5\nbic 96502.1\nllf -48210.3\nr2 ${c ? 0.12 : 0.91}\n`],
    ['an id that is written as a float', c => lines(3, i => `${12_345_671 + i + (c && i === 1 ? 700 : 0)}.0`)],
    ['a count from savetxt', c => `${(c ? 50_004 : 50_000).toExponential(18)}\n`],
    ['values beside a large fill value', c => lines(50, i => fill(i, '9.97e+36', 280 + uniform(i) + (c ? 100 : 0)))],
    ['values beside -9999', c => lines(50, i => fill(i, '-9999.0', c ? 0.1 : uniform(i) / 2))],
    [
      'the same in a wide grid',
      c => lines(5, y => lines(40, x => fill(x + y, '-9999.0', c ? 0.1 : uniform(x * y) / 2)).replaceAll('\n', ' '))
    ]
  ])('rejects %s', async (_, text) => {
    expect((await compare('a.txt', text(false), text(true))).largest).toMatchObject([{ severity: 'different' }])
    expect((await compare('a.txt', text(true), text(false))).largest).toMatchObject([{ severity: 'different' }])
  })

  it('keeps only the checks of whole numbers and fill values under a stated tolerance', async () => {
    const dates = (shift: number): string => lines(10, i => 2_460_000 + uniform(i) + shift)
    const ids = (shift: number): string => lines(10, i => `${22_345_671 + i + shift}.0`)
    const filled = (shift: number): string => lines(50, i => fill(i, '9.97e+36', 280 + uniform(i) + shift))
    expect((await compare('a.txt', dates(0), dates(200), 1e-4)).largest).toEqual([])
    expect((await compare('a.txt', ids(0), ids(1), 1e-4)).largest).toHaveLength(1)
    expect((await compare('a.txt', filled(0), filled(100), 1e-4)).largest).toHaveLength(1)
  })

  it('reports the largest difference that it accepted', async () => {
    const result = (date: number, x: number): Buffer => gzipSync(`{"x": [1.5, ${x}],\n"date": ${date}}`)
    expect(await compare('a.json.gz', result(2_460_000.25, 2.000_001), result(2_460_200.25, 2.000_002))).toEqual({
      largest: [],
      accepted: {
        file: 'a.json.gz',
        place: 'line 2, number 1',
        expected: '2460000.25',
        actual: '2460200.25',
        size: expect.closeTo(8.13e-5, 6) as number
      }
    })
  })
})

describe('relative and absolute tolerances', () => {
  const columns = (name: string): CompareRule => ({ columns: { [name]: { absolute: 0.5 } } })

  it.each<[string, string, (value: number) => string]>([
    ['a.csv', 'dose', v => `id,dose\n1,${v}\n`],
    ['a.csv', 'a, b', v => `\ufeffid,"a, b"\r\n1,${v}\r\n`],
    ['a.csv', '2', v => `1,${v}\n`],
    ['a.tsv', 'dose', v => `# a note\nid\tdose\n1\t${v}\n`],
    ['a.json', 'dose', v => `{"a": [{"dose": [${v}]}], "b": 1.5}`],
    ['a.json', 'größe', v => `{"gr\\u00f6\\u00dfe": ${v}}`],
    ['a.txt', 'final dose', v => `step 3, final dose = ${v}\n`],
    ['a.txt', '2', v => `7 ${v}\n`]
  ])('apply in %s to the column "%s"', async (file, name, text) => {
    const isEqual = async (value: number, rule: CompareRule): Promise<boolean> =>
      (await compare(file, text(1.25), text(value), undefined, { '*': rule })).largest.length === 0
    expect(await isEqual(1.75, columns(name))).toBe(true)
    expect(await isEqual(1.76, columns(name))).toBe(false)
    expect(await isEqual(1.75, columns('other'))).toBe(false)
  })

  it.each<[string, CompareRule, string, string, boolean]>([
    ['add up', { relative: 0.01, absolute: 1 }, '100.5', '102.5', true],
    ['have an end', { relative: 0.01, absolute: 1 }, '100.5', '102.6', false],
    ['allow no unit of the last digit', { relative: 1e-9 }, '2.5', '2.6', false],
    ['allow no share of the median', { relative: 1e-4 }, '0.5\n0.6\n1.0e-30', '0.5\n0.6\n2.0e-30', false],
    ['replace a tolerance', { tolerance: 0.5, absolute: 0.001 }, '2.500', '2.502', false],
    ['leave integers alone', { absolute: 5 }, '41', '42', false],
    ['reach the integers of a named column', { columns: { steps: { absolute: 5 } } }, 'steps: 41', 'steps: 42', true]
  ])('%s', async (_, rule, a, b, isEqual) => {
    expect((await compare('a.txt', a, b, undefined, { '*': rule })).largest.length === 0).toBe(isEqual)
  })

  it('join by column, and yield only to a longer glob or a job that demands identical content', () => {
    const [a, b] = [{ absolute: 1 }, { relative: 0.1 }]
    const rules = {
      '*': { relative: 1e-9, columns: { a } },
      '*.csv': { tolerance: 0.1, columns: { b }, through: 'cat' }
    }
    expect(ruleFinder({ rules })('x.csv')).toEqual({ tolerance: 0.1, columns: { a, b }, through: 'cat' })
    expect(ruleFinder({ rules, tolerance: 0.5 })('x')).toEqual({ tolerance: 0.5, relative: 1e-9, columns: { a } })
    expect(ruleFinder({ rules, tolerance: 0 })('x.csv')).toEqual({ tolerance: 0, through: 'cat' })
  })
})

describe('a proposed rule', () => {
  const result = (residual: number, error: number, last = 7.25): string =>
    JSON.stringify({ values: [...Array.from({ length: 200 }, (_, i) => uniform(i)), last], residual, fit: { error } })

  it('gives each residual an absolute tolerance, and loosens nothing else', async () => {
    const { largest } = await compare('0/r7.json', result(1.78e-15, 3e-14), result(1.44e-15, 0))
    expect(largest).toMatchObject([{ severity: 'near' }])
    const rule = { columns: { residual: { absolute: 1e-13 }, error: { absolute: 1e-12 } }, rounding: true }
    expect(proposedRule(largest[0]!)).toEqual({ glob: '*.json', rule })
    const others = async (last: number) =>
      (await compare('1/r8.json', result(9e-15, 1e-13), result(2e-15, 2e-14, last), undefined, { '*.json': rule }))
        .largest
    expect(await others(7.25)).toEqual([])
    expect(await others(7.26)).toHaveLength(1)
  })

  it('is the default rule for rounding in a job that demands equal bytes', async () => {
    const { largest } = await compare('a.csv', '1.0000001\n', '1.0000003\n', 0)
    expect(withProposedRules({}, largest)).toEqual({ '*.csv': { rounding: true } })
  })

  it.each([
    ['a number of another size', '{"a": 0.91}', '{"a": 0.12}'],
    ['a residual beside changed text', '{"r": 1.1e-15, "a": "x"}', '{"r": 2.2e-15, "a": "y"}'],
    ['a comment beside a changed row', '# 1 May\na 1\n', '# 2 May\na 2\n'],
    ['a file of nothing but comments', '# 1 May\n', '# 2 May\n'],
    ['a table with a time in each row', lines(20, i => `10:00:0${i % 10} a`), lines(20, i => `10:00:0${i % 10} b`)]
  ])('does not exist for %s', async (_, a, b) => {
    const { largest } = await compare('a.txt', a, b)
    expect(largest).toMatchObject([{ severity: 'different' }])
    expect(proposedRule(largest[0]!)).toBeUndefined()
  })

  it('covers a comment and the noise below it at once', async () => {
    const { largest } = await compare('a.txt', '# 1 May\nx: 1.5\nr: 1.1e-15\n', '# 2 May\nx: 1.5\nr: 2.2e-15\n')
    expect(proposedRule(largest[0]!)?.rule).toEqual({
      through: "grep -av '^#' {}",
      columns: { r: { absolute: 1e-13 } },
      rounding: true
    })
  })

  it.each([
    ['0/s0.tbl', '*.tbl'],
    ['3/a.b.vcf.gz', '*.vcf.gz'],
    ['3/run_1.5.h5', '*.h5'],
    ['0/.nightshift/out', 'out'],
    ['frame.0012', 'frame.*']
  ])('matches the likes of %s', (file, glob) => expect(globOf(file)).toBe(glob))
})

it('proposes to ignore logs, but no result with "log" in its name', () => {
  const logs = ['run.log', 'run.log.1', 'log.txt', 'logs/a.txt', 'out/run_log.txt', 'timings.json', '/dev/stderr']
  const results = ['log_returns.csv', 'log2fc.tsv', 'catalog.txt', 'log-likelihood.txt', 'timing_model.par']
  expect([...logs, ...results].filter(isNamedLikeLog)).toEqual(logs)
})

it.each([
  ['meta.csv', ['series.csv'], [], 'meta.csv'],
  ['run7_meta.csv', ['run7_series.csv'], [], '*_meta.csv'],
  ['meta_rome.csv', ['series_rome.csv'], ['in/rome.txt'], 'meta_*.csv'],
  ['meta/rome.csv', ['data/rome.csv'], ['rome'], 'meta/*.csv'],
  ['genes/a.phy.iqtree', ['genes/a.phy.log'], ['genes/a.phy'], '*.iqtree'],
  ['rome_out', [], ['rome'], '*_out'],
  ['best.g1', [], ['g1.phy'], 'best.*'],
  ['best.s1.vb', [], ['in/s1.vb.phy'], 'best.*'],
  ['rome_big_out', [], ['rome', 'big'], '*_*_out'],
  ['a.dat', [], ['a'], '*.dat']
])('selects the likes of %s, and none of %s', (file, others, inputs, glob) => {
  expect(narrowGlob(file, others, inputs)).toBe(glob)
})

it('allows rounding only in the files that have it', async () => {
  const rules = { '*': { tolerance: 0 }, '*.csv': { rounding: true } }
  const largestIn = async (name: string) =>
    (await compare(name, '1.0000001\n', '1.0000003\n', undefined, rules)).largest
  expect([(await largestIn('a.csv')).length, (await largestIn('a.txt')).length]).toEqual([0, 1])
})

describe('a nearly constant column', () => {
  const norms = (drift: number, changed = -1): string =>
    lines(20, i => `${i === changed ? 1.00001 : 1 + drift * (i + 1)}`)

  it('accepts rounding that is as large as its spread, and no change', async () => {
    expect((await compare('a.txt', norms(-1.4e-14), norms(8.6e-15))).largest).toEqual([])
    expect((await compare('a.txt', norms(-1.4e-14), norms(8.6e-15, 7))).largest).toHaveLength(1)
  })

  it('keeps the tolerance that a manifest states', () => {
    const rules = { '*': { tolerance: 0.0001 } }
    expect(compareRulesOf({ determinism: 'fuzzy', compare: rules } as Manifest)).toEqual(rules)
  })
})
