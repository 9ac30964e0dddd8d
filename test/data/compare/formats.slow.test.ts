import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { compareFiles } from '../../../src/data/compare/compare-files.ts'
import { proposedRule } from '../../../src/model/proposed-rules.ts'
import { THROUGH_COMMANDS, throughCommandOf, type ThroughFormat } from '../../../src/model/through-commands.ts'
import { compare } from './compare.ts'

const SAMPLES: Record<ThroughFormat, readonly string[]> = {
  hdf5: ['a.h5'],
  netcdf: ['a.nc', 'classic.nc'],
  fits: ['a.fits'],
  rds: ['a.rds'],
  matlab: ['a.mat'],
  nifti: ['a.nii.gz'],
  tiff: ['a.tif'],
  xlsx: ['a.xlsx'],
  sqlite: ['a.db'],
  pdf: ['a.pdf'],
  xz: ['a.tsv.xz'],
  zstd: ['a.tsv.zst'],
  bzip2: ['a.tsv.bz2'],
  vcf: ['a.vcf'],
  'vcf.gz': ['a.vcf.gz'],
  comments: ['a.tbl'],
  dates: ['summary.txt']
}
const CASES = Object.entries(SAMPLES).flatMap(([format, names]) =>
  names.map(name => [name, format as ThroughFormat] as const)
)
const env = { PATH: '/usr/bin:/bin', LC_ALL: 'C.UTF-8', OPENBLAS_NUM_THREADS: '1' }

let dir: string
beforeAll(() => {
  dir = mkdtempSync(join(tmpdir(), 'formats-'))
  execFileSync('python3', [join(import.meta.dirname, 'formats.py'), dir], { env: { ...env, HOME: dir } })
})
afterAll(() => rmSync(dir, { recursive: true }))

function printed(command: string, version: string, name: string): Buffer {
  const options = { cwd: join(dir, version), env: { ...env, HOME: dir }, maxBuffer: 2 ** 26 }
  return execFileSync('sh', ['-c', command.replaceAll('{}', name)], options)
}

it.each(CASES)('proposes a command for %s that accepts noise and shows a change', async (name, format) => {
  const { largest } = await compareFiles([join(dir, 'base'), join(dir, 'noise')], [name], { rules: {} })
  expect(largest).toMatchObject([{ severity: 'uncertain', format }])
  expect(proposedRule(largest[0]!)?.rule).toEqual({ through: throughCommandOf(format) })
  for (const command of Object.values(THROUGH_COMMANDS[format].commands)) {
    const [base, noise, changed] = ['base', 'noise', 'changed'].map(version => printed(command, version, name))
    const rules = { '*': { through: command } }
    expect((await compare(name, base!, noise!, undefined, rules)).largest, command).toEqual([])
    expect((await compare(name, base!, changed!, undefined, rules)).largest, command).toHaveLength(1)
  }
})

it.each(['a.h5', 'a.nc'])('takes each variable of %s for a column of that name', async name => {
  const [command = ''] = Object.values(THROUGH_COMMANDS[name === 'a.h5' ? 'hdf5' : 'netcdf'].commands)
  const [base, noise] = ['base', 'noise'].map(version => printed(command, version, name))
  const { largest } = await compare(name, base!, noise!, undefined, { '*': { columns: { values: { relative: 0 } } } })
  expect(largest).toMatchObject([{ noise: [{ column: 'values' }] }])
})

it('has tested every format that the manual names', () => {
  const [, named = ''] = /^\| (.*) and \[others\]\(through\.md\)/m.exec(readFileSync('docs/comparing.md', 'utf8')) ?? []
  expect(Object.values(THROUGH_COMMANDS).map(({ title }) => title)).toEqual(expect.arrayContaining(named.split(', ')))
})
