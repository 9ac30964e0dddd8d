import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { expect } from 'vitest'
import { compareFiles } from '../../../src/data/compare/compare-files.ts'
import type { CompareRules } from '../../../src/model/comparison.ts'
import { withProposedRules } from '../../../src/model/proposed-rules.ts'
import { folder } from '../../support/folder.ts'

export async function expectOnlyNoiseAccepted(kind: string, seed: number): Promise<void> {
  const dir = await folder()
  // the system's NumPy is too old for pyarrow
  const flags = kind === 'parquet' ? ['-S'] : []
  const env = kind === 'parquet' ? { PYTHONPATH: resolve('node_modules/.cache/nightshift/table-tools') } : process.env
  execFileSync('/usr/bin/python3', [...flags, join(import.meta.dirname, 'cases.py'), kind, String(seed), dir], { env })
  const names = readdirSync(join(dir, 'base')).sort()
  const compare = async (a: string, b: string, tolerance?: number, rules: CompareRules = {}) =>
    (await compareFiles([join(dir, a), join(dir, b)], names, { rules, tolerance })).largest

  for (const name of names)
    expect(readFileSync(join(dir, 'noise', name)).equals(readFileSync(join(dir, 'base', name))), name).toBe(false)
  expect(await compare('base', 'noise')).toEqual([])
  // without a tolerance, noise is a near miss, and the proposed rules accept it
  const exact = await compare('noise', 'base', 0)
  expect(exact.map(({ severity }) => severity)).toEqual(names.map(() => 'near'))
  expect(await compare('noise', 'base', undefined, withProposedRules({}, exact) ?? { '*': { tolerance: 0 } })).toEqual(
    []
  )

  for (const change of readdirSync(dir).filter(name => name !== 'base' && name !== 'noise')) {
    const found = await (seed % 2 === 0 ? compare(change, 'base') : compare('base', change))
    const rejected = found.filter(({ severity }) => severity !== 'near').map(({ file }) => file)
    expect.soft(rejected.sort(), change).toEqual(names)
  }
}
