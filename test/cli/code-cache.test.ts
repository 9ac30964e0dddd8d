import { readdir, readFile, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { expect, it } from 'vitest'
import { CachedLoader } from '../../src/cli/code-cache.ts'
import { builtProgram } from '../../src/util/program-files.ts'
import { folder } from '../support/folder.ts'

it('caches parts but not the entry, and ignores a cache that V8 rejects', async () => {
  const entry = (n: number): string => `exports.sum = ${n} + require('../parts/a-hash.cjs').n`
  const dist = await folder({ 'cli/entry.cjs': entry(10), 'parts/a-hash.cjs': 'exports.n = 1' })
  const file = join(dist, 'cli/entry.cjs')
  const builder = new CachedLoader(dist)
  expect(builder.load(file)).toEqual({ sum: 11 })
  const [cache = ''] = builder.save()
  // an edit of the same length shows which code runs
  await writeFile(file, entry(20))
  await writeFile(join(dist, 'parts/a-hash.cjs'), 'exports.n = 2')
  expect(new CachedLoader(dist).load(file)).toEqual({ sum: 21 })
  await writeFile(cache, 'damaged')
  // another text, because V8 also remembers in memory what it has compiled
  await writeFile(join(dist, 'parts/a-hash.cjs'), 'exports.n = 3')
  expect(new CachedLoader(dist).load(file)).toEqual({ sum: 23 })
})

it('has the parts of the build that start a node or run a map', async () => {
  const cached = await readdir(builtProgram('code-cache'), { recursive: true })
  const parts = cached.filter(name => name.endsWith('.bin')).map(name => `parts/${basename(name, '.bin')}.cjs`)
  const sources = await Promise.all(parts.map(async part => await readFile(builtProgram(part), 'utf8').catch(() => '')))
  for (const name of ['startCoordinator', 'startWorker', 'createCoordinatorApi', 'planCommands'])
    expect(
      sources.some(source => source.includes(`function ${name}(`)),
      name
    ).toBe(true)
})
