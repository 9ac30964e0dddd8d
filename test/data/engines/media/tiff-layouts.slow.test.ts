import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import { asNightshiftError } from '../../../../src/model/errors.ts'
import { folder } from '../../../support/folder.ts'
import { copyAs, useEngines } from './support.ts'
import { TEST_SEED } from '../../../support/full.ts'
import { refusedThenLossy } from '../support.ts'

const COUNT = 144
const engines = useEngines()
const env = {
  PATH: '/usr/bin:/bin',
  PYTHONPATH: join(import.meta.dirname, '../../../../node_modules/.cache/nightshift/image-tools')
}
const python = (cwd: string, ...args: string[]): string =>
  execFileSync('python3', [join(import.meta.dirname, 'tiff-layouts.py'), ...args], { cwd, env, encoding: 'utf8' })
const read = (cwd: string, names: string[]) => JSON.parse(python(cwd, 'read', ...names)) as { values: unknown }[][]

let dir: string
beforeAll(async () => {
  dir = await folder()
  python(dir, 'write', '.', String(TEST_SEED), String(COUNT))
})
const filesLike = (pattern: RegExp): string[] => readdirSync(dir).filter(name => pattern.test(name))

async function roundTrip(names: string[]) {
  const cut = await engines.cut('tiles', dir, { size: 24, overlap: 2 }, names)
  const { out, warnings } = await engines.join('mosaic', cut, copyAs())
  expect([...cut.warnings, ...warnings]).toEqual([])
  return read(out, names)
}

it('returns each plain layout exactly', async () => {
  const names = filesLike(/^plain/)
  const [before, after] = [read(dir, names), await roundTrip(names)]
  for (const [i, name] of names.entries()) expect.soft(after[i], name).toEqual(before[i])
})

it('names each other layout, with a conversion that keeps its values', async () => {
  const names = filesLike(/^odd/)
  const before = read(dir, names)
  for (const name of names) {
    const advice = await engines.cut('tiles', dir, { size: 24 }, [name]).then(
      ({ warnings }) => warnings.join('\n'),
      (error: unknown) => asNightshiftError(error).remedy
    )
    const [command = ''] = /python3 .*\.tif/.exec(advice) ?? []
    expect(command, advice).toContain(name)
    execFileSync('sh', ['-c', command], { cwd: dir, env })
    renameSync(join(dir, 'new.tif'), join(dir, name))
  }
  const after = await roundTrip(names)
  for (const [i, name] of names.entries())
    expect
      .soft(
        after[i]?.map(({ values }) => values),
        name
      )
      .toEqual(before[i]?.map(({ values }) => values))
})

it("reads an app's results that are stored band by band", async () => {
  const candidates = filesLike(/^plain.*-separate-/)
  const pages = read(dir, candidates)
  const names = candidates.filter((_, i) => pages[i]?.length === 1).slice(0, 8)
  const cut = await engines.cut('tiles', dir, { size: 64 }, names)
  const { out } = await engines.join('mosaic', cut, (_, name) => ({ 'p.tif': readFileSync(join(dir, name)) }))
  expect(read(out, names)).toEqual(read(dir, names))
})

it('refuses a truncated raster, and names the size of one that is too large', async () => {
  const [name = ''] = filesLike(/^plain.*minisblack-000000.*-separate-/)
  const bad = await folder({
    'cut.tif': readFileSync(join(dir, name)).subarray(0, -20),
    'huge.svg': '<svg xmlns="http://www.w3.org/2000/svg" width="105000" height="100000"/>'
  })
  for (const [file, named] of Object.entries({ 'cut.tif': 'band by band', 'huge.svg': '105000 × 100000' }))
    await expect(engines.cut('tiles', bad, {}, [file])).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringContaining(named)
    })
})

it('refuses a damaged tile, or warns of each file that has one', async () => {
  const names = filesLike(/^plain.*-zlib-\w+-16-/).slice(0, 6)
  const damaged = names.map(name => {
    const bytes = readFileSync(join(dir, name))
    return [name, bytes.fill(0xff, bytes.length - 12)] as const
  })
  const input = await folder(Object.fromEntries(damaged))
  const { warnings } = await refusedThenLossy(async more => await engines.cut('tiles', input, { size: 24, ...more }))
  expect(names.filter(name => warnings.some(text => text.includes(name)))).toHaveLength(6)
})
