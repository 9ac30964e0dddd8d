import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { THROUGH_COMMANDS } from '../../../src/model/through-commands.ts'
import { compare } from './compare.ts'

const FORMATS = ['hdf5', 'netcdf', 'fits', 'rds', 'matlab', 'nifti', 'tiff', 'xlsx', 'sqlite'] as const
const COMMANDS = FORMATS.flatMap(format =>
  Object.entries<string>(THROUGH_COMMANDS[format].commands).map(([tool, command]) => [format, tool, command] as const)
)
const env = { PATH: '/usr/bin:/bin', LC_ALL: 'C.UTF-8', OPENBLAS_NUM_THREADS: '1' }

let dir: string
beforeAll(() => {
  dir = mkdtempSync(join(tmpdir(), 'contents-'))
  execFileSync('python3', [join(import.meta.dirname, 'contents.py'), dir], { env: { ...env, HOME: dir } })
})
afterAll(() => rmSync(dir, { recursive: true }))

/** As in a job, the file is in a read-only directory. */
function print(command: string, file: string) {
  const sandbox = [...'--ro-bind / / --dev /dev --proc /proc --tmpfs /tmp --unshare-all --ro-bind'.split(' '), dir, dir]
  const line = ['sh', '-c', command.replaceAll('{}', '"$1"'), 'sh', file]
  return spawnSync('bwrap', [...sandbox, ...line], { env: { ...env, HOME: dir }, maxBuffer: 2 ** 26 })
}

function fileOf(...directory: string[]): string {
  const path = join(dir, ...directory)
  return join(path, readdirSync(path)[0]!)
}

it.each(COMMANDS)('shows a change to each kind of content in %s, with %s', async (format, _, command) => {
  for (const kind of readdirSync(join(dir, format))) {
    const [a, b] = ['0', '1'].map(version => print(command, fileOf(format, kind, version)))
    expect.soft([a!.status, b!.status], `${kind}: ${a!.stderr.toString()}`).toEqual([0, 0])
    const { largest } = await compare('a', a!.stdout, b!.stdout, undefined, { '*': { through: command } })
    expect.soft(largest, kind).toHaveLength(1)
  }
})

it.each(COMMANDS)('fails on a %s file that is cut off, with %s', (format, _, command) => {
  const files = readdirSync(join(dir, format)).map(kind => fileOf(format, kind, '0'))
  const content = readFileSync(files.toSorted((a, b) => statSync(b).size - statSync(a).size)[0]!)
  const cut = join(dir, `cut-${format}${format === 'nifti' ? '.nii' : format === 'xlsx' ? '.xlsx' : ''}`)
  writeFileSync(cut, content.subarray(0, content.length >> 1))
  expect(print(command, cut).status).not.toBe(0)
})

it('fails where the first program of a pipe fails after it has printed', () => {
  const variants = Buffer.from(`##fileformat=VCFv4.2\n${'1\t2\n'.repeat(100_000)}`)
  writeFileSync(join(dir, 'cut.vcf.gz'), gzipSync(variants).subarray(0, -4))
  const { status, stdout } = print(THROUGH_COMMANDS['vcf.gz'].commands.gzip, join(dir, 'cut.vcf.gz'))
  expect([status === 0, stdout.length]).toEqual([false, 0])

  // the header of this file is whole, and its compressed data is not
  const code = `import netCDF4, numpy
with netCDF4.Dataset("broken.nc", "w") as f:
    f.createDimension("n", 9000)
    f.createVariable("v", "f8", "n", zlib=True)[:] = numpy.random.default_rng(0).random(9000)`
  execFileSync('python3', ['-c', code], { cwd: dir, env })
  const content = readFileSync(join(dir, 'broken.nc'))
  writeFileSync(join(dir, 'broken.nc'), content.fill(7, content.length - 20_000, content.length - 10_000))
  const dumped = print(THROUGH_COMMANDS.netcdf.commands.ncdump, join(dir, 'broken.nc'))
  expect([dumped.status === 0, dumped.stdout.length]).toEqual([false, 0])
})

it('fails on a time series instead of dropping its rows', () => {
  const rows = Array.from({ length: 9 }, (_, i) => `2026-01-01T10:00:0${i},${i}\n`)
  writeFileSync(join(dir, 'series.csv'), `when,value\n${rows.join('')}`)
  expect(print(THROUGH_COMMANDS.dates.commands.grep, join(dir, 'series.csv')).status).not.toBe(0)
})
