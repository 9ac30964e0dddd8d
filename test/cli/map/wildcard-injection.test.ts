import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { captureStdout } from './support.ts'

const before = process.cwd()
let stderr = ''

beforeEach(async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  process.chdir(await folder({ a: '' }))
  stderr = ''
  captureStream('stderr', text => (stderr += text))
  captureStdout()
})
afterEach(() => {
  process.chdir(before)
  vi.unstubAllEnvs()
})

const map = async (...words: readonly string[]): Promise<number> =>
  await runCommand(['node', 'nightshift', 'map', ...words])

it.each([
  ['--joblog=.link', ['--joblog=.link', 'a', '--', 'wc']],
  ['--env=KEY', ['--bf', 'a', '--env=KEY', 'wc', ':::', 'a']],
  ['--', ['wc', ':::', '--', 'theirs', ':::', 'a']],
  ['::::', ['wc', ':::', '::::', 'a']],
  // A non-UTF-8 name arrives with U+FFFD, so looking it up fails.
  [Buffer.from('--joblog=\xff', 'latin1'), ['--joblog=\uFFFD', 'a', '--', 'wc']]
])('rejects wildcard injection by a file named %s', async (name, words) => {
  await writeFile(name, '')
  expect([await map('--dry-run', ...words), stderr]).toEqual([2, expect.stringContaining('is the name of a file here')])
})

it('rejects wildcard injection from a listable but unsearchable directory', async () => {
  // Simulated with a missing file, so that the lookup also fails for root.
  await mkdir('--joblog=closed')
  expect([await map('--dry-run', '--joblog=closed/b', 'a', '--', 'wc'), stderr]).toEqual([
    2,
    expect.stringContaining('is the name of a file here')
  ])
})

it.runIf(process.platform === 'linux')(
  'rejects wildcard injection in a working directory with a non-UTF-8 name',
  async () => {
    const theirs = Buffer.from('\xff', 'latin1')
    await Promise.all([mkdir(theirs), mkdir('\uFFFD'), symlink(theirs, 'way')])
    await Promise.all([writeFile('way/--joblog=.link', ''), writeFile('\uFFFD/a', '')])
    process.chdir('way')
    expect([await map('--dry-run', '--joblog=.link', 'a', '--', 'wc'), stderr]).toEqual([
      2,
      expect.stringContaining('is the name of a file here')
    ])
  }
)

it('allows option-like file names in a quoted glob and in the command', async () => {
  for (const name of ['-c', '-']) await writeFile(name, '')
  expect(await map('--dry-run', '-', '*', '--', 'wc', '-c')).toBe(0)
})

it('rejects wildcard injection in commands other than map', async () => {
  await writeFile('--allow-process-isolation', '')
  await runCommand(['node', 'nightshift', 'app', 'test', '--allow-process-isolation', 'a'])
  expect(stderr).toContain('is the name of a file here')
})

it('allows U+FFFD in an option that matches no file', async () => {
  expect(await map('--dry-run', '--colsep=\uFFFD', 'a', '--', 'wc')).toBe(0)
})
