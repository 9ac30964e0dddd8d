import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'

it('loads no node code when the package is imported', async () => {
  const files = new Set(['dist/index.js'])
  const sources: string[] = []
  for (const file of files) {
    const code = await readFile(file, 'utf8')
    for (const [, path = ''] of code.matchAll(/\b(?:from|import) ?"(\.[^"]+\.js)"/g))
      files.add(join(dirname(file), path))
    // A chunk that only re-exports has no source map.
    const map = JSON.parse(await readFile(`${file}.map`, 'utf8').catch(() => '{}')) as { sources?: string[] }
    for (const source of map.sources ?? []) sources.push(join(dirname(file), source))
  }
  expect(sources).toContain('src/sdk/client/connect.ts')
  expect(sources.filter(source => /libp2p|fastify|^src\/(coordinator|worker|storage)\//.test(source))).toEqual([])
})
