import type { Prng } from '../../src/cluster/chaos/prng.ts'
import { builtinEngines } from '../../src/data/engines/engines.ts'
import { assemble, partition, sourceOf } from '../data/engines/support.ts'
import { mutateBytes, mutateJson } from './mutate.ts'
import type { Target } from './run.ts'
import { acceptsAsync } from './verdicts.ts'

const TABLE = Buffer.from('\ufeffname;"a ""quoted"" one";n\r\n"x\ny";1;2\r\nz;;3\n')
const PARAMS: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  passthrough: {},
  replicate: { n: 3 },
  bytes: { size: 7 },
  rows: { count: 2, delimiter: ';' },
  lines: { count: 2 },
  params: { grid: { a: [1, 2], b: ['x'] } },
  files: { count: 1 },
  extract: { path: '/a', count: 2 },
  time: { every: '1h' },
  document: { size: 20, format: 'markdown' },
  code: { by: 'file', include: ['**/*'] },
  images: { output: 'a.zip' },
  tar: { output: 'a.tgz' },
  concat: { separator: '\n' },
  csv: { delimiter: ';' },
  zip: {}
}
/** Seed inputs for the text engines; the others get a table. */
const TEXTS: Readonly<Record<string, Buffer>> = {
  extract: Buffer.from('{"a": [{"b": "\\u00fc\\""}, 1.0, []], "c": {"d": null}}'),
  time: Buffer.from('2026-01-31T12:30:45Z a\n at b\nJan  1 00:00:00 c\n31/Jan/2026:12:30:45 +0100 d\n1769859045 e'),
  logs: Buffer.from('2026-01-31T12:30:45Z a\n at b\n2026-01-31 13:30:45,123 c'),
  document: Buffer.from('---\na: b\n---\n# A\n\n- b\n  ```\n# c\n```\na|b\n-|-\n\nD\n===\n<div>')
}
/** More chunks add no coverage. */
const MAX_CHUNKS = 2000

function input(dice: Prng, name: string): Record<string, Uint8Array> {
  const text = TEXTS[name] ?? TABLE
  return Object.fromEntries(
    Array.from({ length: dice.whole(0, 3) }, (_, i) => [
      `in/${i}.csv`,
      dice.chance(0.7) ? mutateBytes(dice, text) : new Uint8Array(text)
    ])
  )
}

function paramsOf(dice: Prng, name: string): Record<string, unknown> {
  const sample = PARAMS[name] ?? {}
  const changed = dice.chance(0.5) ? mutateJson(dice, sample) : sample
  return typeof changed === 'object' && changed !== null && !Array.isArray(changed)
    ? (changed as Record<string, unknown>)
    : {}
}

/** Sources and parameters of the built-in partitioners. */
export function partitioners(): Target {
  const names = builtinEngines
    .list()
    .filter(engine => engine.kind === 'partitioner' && !('program' in engine))
    .map(({ name }) => name)
  return {
    name: 'partitioner inputs',
    every: 50,
    feed: async dice => {
      const name = dice.pick(names)
      const source = sourceOf(input(dice, name), dice.pick([1, 7, 1000]))
      return await acceptsAsync(async () => await partition(name, source, paramsOf(dice, name), MAX_CHUNKS))
    }
  }
}

/** Result files and parameters of the built-in assemblers. */
export function assemblers(): Target {
  const names = builtinEngines
    .list()
    .filter(engine => engine.kind === 'assembler' && !('program' in engine))
    .map(({ name }) => name)
  return {
    name: 'assembler inputs',
    every: 50,
    feed: async dice => {
      const name = dice.pick(names)
      const chunks = Array.from({ length: dice.whole(0, 3) }, () => input(dice, name))
      return await acceptsAsync(async () => await assemble(name, chunks, paramsOf(dice, name)))
    }
  }
}
