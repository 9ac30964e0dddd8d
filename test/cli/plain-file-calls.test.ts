import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { PROGRAM_FOLDER } from '../../src/util/program-files.ts'

it('no single file is removed by `rm`, which empties the folder behind a link that it may not remove', async () => {
  const src = join(PROGRAM_FOLDER, 'src')
  const found: string[] = []
  for (const path of (await readdir(src, { recursive: true })).filter(path => path.endsWith('.ts')))
    for (const line of (await readFile(join(src, path), 'utf8')).split('\n'))
      if (/\brm(Sync)?[()]/.test(line) && !line.includes('recursive: true')) found.push(`${path}: ${line.trim()}`)
  expect(found).toEqual([])
})
