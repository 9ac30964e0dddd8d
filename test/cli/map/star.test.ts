import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { hear } from '../../support/heard.ts'
import { captureStdout } from './support.ts'

const before = process.cwd()
let told = ''

beforeEach(async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  process.chdir(await folder({ a: '' }))
  told = ''
  hear('stderr', text => (told += text))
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
  // as a name that is no UTF-8 arrives, under which no file is found
  [Buffer.from('--joblog=\xff', 'latin1'), ['--joblog=\uFFFD', 'a', '--', 'wc']]
])('a file named %s that a * of the shell hands over does not change the call', async (name, words) => {
  await writeFile(name, '')
  expect([await map('--dry-run', ...words), told]).toEqual([2, expect.stringContaining('is the name of a file here')])
})

it('nor does one in a folder that can be listed, but not entered', async () => {
  // no file is found behind this name either, also by root
  await mkdir('--joblog=closed')
  expect([await map('--dry-run', '--joblog=closed/b', 'a', '--', 'wc'), told]).toEqual([
    2,
    expect.stringContaining('is the name of a file here')
  ])
})

it.runIf(process.platform === 'linux')(
  'nor one in a current folder whose name reads like that of another',
  async () => {
    const theirs = Buffer.from('\xff', 'latin1')
    await Promise.all([mkdir(theirs), mkdir('\uFFFD'), symlink(theirs, 'way')])
    await Promise.all([writeFile('way/--joblog=.link', ''), writeFile('\uFFFD/a', '')])
    process.chdir('way')
    expect([await map('--dry-run', '--joblog=.link', 'a', '--', 'wc'), told]).toEqual([
      2,
      expect.stringContaining('is the name of a file here')
    ])
  }
)

it('such files may be named by a pattern, and in the command', async () => {
  for (const name of ['-c', '-']) await writeFile(name, '')
  expect(await map('--dry-run', '-', '*', '--', 'wc', '-c')).toBe(0)
})

it('such a file changes no other command', async () => {
  await writeFile('--allow-process-isolation', '')
  await runCommand(['node', 'nightshift', 'app', 'test', '--allow-process-isolation', 'a'])
  expect(told).toContain('is the name of a file here')
})

it('an option may have the sign for bytes that are no UTF-8 where no file has it', async () => {
  expect(await map('--dry-run', '--colsep=\uFFFD', 'a', '--', 'wc')).toBe(0)
})
