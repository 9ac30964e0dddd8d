import { readdir, readFile } from 'node:fs/promises'
import { expect, it } from 'vitest'

/** A twin has the exports of the module that it replaces in a browser. */
const TWIN = /\.browser\.ts$/
const EXPORT = /^export (?:async |abstract )?(?:function\*?|const|class|interface|type) (\w+)/gm

it('exports each name from one file, so that a name has one meaning', async () => {
  const filesByName = new Map<string, Set<string>>()
  for (const file of await readdir('src', { recursive: true })) {
    if (!/\.tsx?$/.test(file) || file.startsWith('protocol/generated/') || TWIN.test(file)) continue
    for (const [, name = ''] of (await readFile(`src/${file}`, 'utf8')).matchAll(EXPORT))
      filesByName.set(name, (filesByName.get(name) ?? new Set<string>()).add(file))
  }
  const shared = Object.fromEntries([...filesByName].filter(([, files]) => files.size > 1))
  // The CLI loads every command by this name.
  expect(shared).toEqual({ define: expect.any(Set) })
})
