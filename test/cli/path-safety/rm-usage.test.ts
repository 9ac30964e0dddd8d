import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { PACKAGE_ROOT } from '../../../src/util/program-files.ts'

it('src never calls `rm` on a single file, since it empties the target of an undeletable symlink', async () => {
  const src = join(PACKAGE_ROOT, 'src')
  const found: string[] = []
  for (const path of (await readdir(src, { recursive: true })).filter(path => path.endsWith('.ts')))
    for (const line of (await readFile(join(src, path), 'utf8')).split('\n'))
      if (/\brm(Sync)?[()]/.test(line) && !line.includes('recursive: true')) found.push(`${path}: ${line.trim()}`)
  expect(found).toEqual([])
})
