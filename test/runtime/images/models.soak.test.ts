import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { ModelHub } from '../../../src/runtime/images/recipes/model-hub.ts'
import { placeModel } from '../../../src/runtime/images/recipes/models.ts'
import { folder } from '../../support/folder.ts'
import { ModelCache } from '../../../src/runtime/images/recipes/model-cache.ts'

const control = { signal: new AbortController().signal, report: () => undefined }
let options: Parameters<typeof placeModel>[3]

beforeEach(async () => {
  const cacheDir = await folder()
  options = { ...control, cacheDir, cache: new ModelCache(cacheDir, control) }
})

afterEach(() => {
  vi.unstubAllEnvs()
})

describe('a model of the public hub', () => {
  it('is stored with its commit in the hub cache layout', async () => {
    const root = await folder()
    const name = 'sentence-transformers/all-MiniLM-L6-v2'
    await placeModel({ name, files: ['config.json', '1_Pooling/*'] }, '.', root, options)
    const config = await readFile(join(root, 'models', name, 'config.json'), 'utf8')
    expect(JSON.parse(config)).toMatchObject({ hidden_size: 384 })
    expect(await readdir(join(root, 'models', name, '1_Pooling'))).toEqual(['config.json'])

    const kept = join(root, 'models/models--sentence-transformers--all-MiniLM-L6-v2')
    const commit = await readFile(join(kept, 'refs/main'), 'utf8')
    expect(commit).toMatch(/^[0-9a-f]{40}$/)
    expect(await readFile(join(kept, 'snapshots', commit, 'config.json'), 'utf8')).toBe(config)
  })

  it('that does not exist is refused with its name', async () => {
    await expect(new ModelHub(options).fetch('nightshift/no-such-model', undefined, await folder())).rejects.toThrow(
      'nightshift/no-such-model'
    )
  })
})
