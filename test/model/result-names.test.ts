import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { JobSpec } from '../../src/model/job.ts'
import { checkResultNames, resultNamer } from '../../src/model/result-names.ts'
import { simulatedJob } from '../simulation/jobs.ts'

const filesOf = (paths: readonly string[]) => paths.map(path => ({ path, size: 0, sha256: '' }))

function specOf(inputs: readonly string[], changes: Partial<JobSpec> = {}): JobSpec {
  const { spec } = simulatedJob('j-1')
  const engines = { partitioner: { builtin: 'passthrough' }, assembler: { builtin: 'passthrough' } }
  return { ...spec, ...engines, source: filesOf(inputs), config: { ...spec.config, nameByInput: true }, ...changes }
}

it.each([
  ['2026/oslo.wav', ['out.txt'], ['2026/oslo.txt']],
  ['2026/oslo.wav', ['a.txt', 'plots/b.png'], ['2026/oslo/a.txt', '2026/oslo/plots/b.png']],
  ['reads.fastq.gz', ['calls.vcf.gz'], ['reads.vcf.gz']],
  ['scan.2026.gz', ['result'], ['scan.2026']],
  ['v1.2/README', ['deep/out.md'], ['v1.2/README.md']],
  ['frame.0001', ['out.png'], ['frame.0001.png']],
  ['.profile', ['out.txt'], ['.profile.txt']],
  ['oslo.wav', [], []]
])('names the result of %s, %j, as %j', (input, results, expected) => {
  expect(resultNamer(specOf([input]))(0, filesOf(results))).toEqual(filesOf(expected))
})

it.each<readonly [readonly string[], Partial<JobSpec>]>([
  [['oslo.wav', 'oslo.mp3'], {}],
  [['oslo.wav', 'oslo/noon.wav'], {}],
  [[], {}],
  [['a.txt'], { partitioner: { builtin: 'lines' } }],
  [['a.txt'], { assembler: { builtin: 'concat' } }]
])('refuses to name results after %j with %j', (inputs, changes) => {
  const spec = specOf(inputs, changes)
  expect(() => checkResultNames(spec, spec.source)).toThrow(expect.objectContaining({ code: 'NS_E_CONFIG' }))
})

it('gives no two results of accepted inputs one path, and no file the path of a directory', async () => {
  const name = fc.tuple(fc.constantFrom('a', 'b', 'a/a', 'a.x/b'), fc.constantFrom('', '.x', '.x.y', '.x.gz', '.gz'))
  const paths = fc.uniqueArray(
    name.map(parts => parts.join('')),
    { minLength: 1, maxLength: 4 }
  )
  const result = fc.constantFrom(['r'], ['r.x'], ['r.gz'], ['r.x.gz'], ['a', 'b'], ['a.x', 'b.x'])
  await fc.assert(
    fc.property(paths, fc.array(result, { minLength: 4 }), (inputs, results) => {
      const spec = specOf(inputs)
      try {
        checkResultNames(spec, spec.source)
      } catch {
        return
      }
      const named = resultNamer(spec)
      const all = inputs.flatMap((_, chunk) => named(chunk, filesOf(results[chunk] ?? [])).map(({ path }) => path))
      for (const path of all) expect(all.filter(other => `${other}/`.startsWith(`${path}/`))).toEqual([path])
    }),
    { numRuns: 2000 }
  )
})
