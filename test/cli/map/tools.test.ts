import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { prepareMap } from '../../../src/cli/map/prepare.ts'
import { neededTools } from '../../../src/cli/map/manifest.ts'

let dir: string
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
})
afterEach(async () => {
  await rm(dir, { recursive: true, force: true })
})

const prepared = async (command: readonly string[]) =>
  await prepareMap({ all: [], inputs: [], command }, { output: 'table', retries: 1 }, dir)

it('a command goes only to machines with its program and the modules of its script', async () => {
  await writeFile(join(dir, 'helpers.py'), 'import yaml\n')
  await writeFile(
    join(dir, 'sim.py'),
    'import json, numpy as np\nimport helpers\nfrom scipy.stats import norm\n' +
      'try:\n    import ujson\nexcept ImportError: pass\n'
  )
  const words = ['python3', 'sim.py', 'helpers.py', '{}', ':::', '1']
  const { programs, python_modules: modules } = await neededTools(await prepared(words))
  expect(programs).toEqual(['python3'])
  expect([...modules].sort()).toEqual(['json', 'numpy', 'scipy', 'yaml'])
  expect(await neededTools(await prepared(['zcat {} | wc -l', ':::', '1']))).toEqual({
    programs: [],
    python_modules: []
  })
})

it('files that the command names go along, and values that name files do', async () => {
  await writeFile(join(dir, 'sim.py'), '')
  await writeFile(join(dir, 'a.txt'), '')
  const { base, commands } = await prepared(['python3', 'sim.py', ':::', 'a.txt', 'b.txt', '/etc/hostname', '../x'])
  expect(base.map(({ path }) => path)).toEqual(['sim.py'])
  expect(commands.map(({ command }) => command.files.map(({ path }) => path))).toEqual([['a.txt'], [], [], []])
})
