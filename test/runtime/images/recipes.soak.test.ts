import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, readlink, writeFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { beforeAll, describe, expect, it } from 'vitest'
import { IMAGE_MODELS_SLOT } from '../../../src/model/asset.ts'
import { type BuiltImage, ImageBuilder } from '../../../src/runtime/images/recipes/image-builder.ts'
import { completeRecipe, readRecipe, type Recipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { readArchive } from '../../../src/runtime/images/archive.ts'
import { openBlobStore } from '../../../src/storage/blob-store.ts'
import { bytesOf } from '../../support/bytes.ts'
import { folder } from '../../support/folder.ts'

const { signal } = new AbortController()
const hasPackages = existsSync('/usr/bin/apt-get')

describe.runIf(hasPackages)('an image made from packages', () => {
  let dir: string
  const messages: string[] = []
  const builderIn = (cacheDir: string): ImageBuilder =>
    new ImageBuilder({ cacheDir, signal, report: text => void messages.push(text) })

  beforeAll(async () => {
    dir = await folder()
  })

  it('is importable, has a shell and package files, and is cached', async () => {
    const recipe = await completeRecipe(dir, {
      files: [{ from: 'debian:logstalgia', path: 'usr/share/logstalgia/*.log', to: 'data/' }]
    })
    const builder = builderIn(join(dir, 'cache'))
    expect(await builder.isBuilt(recipe)).toBe(false)
    const image = await builder.build(recipe)
    expect(await builder.isBuilt(recipe)).toBe(true)

    messages.length = 0
    expect((await builderIn(join(dir, 'cache')).build(recipe)).id).toBe(image.id)
    expect(messages).toEqual([])

    const { root } = await unpacked(image, join(dir, 'made'))
    expect(await readFile(join(root, 'data/example.log'), 'latin1')).toMatch(/" 200 \d+/)
    expect(await readdir(join(root, 'bin'))).toEqual(expect.arrayContaining(['sh', 'ls', 'unzip']))
  })

  it('contains the converted model only, and sets offline mode', async () => {
    const dir = await folder()
    await mkdir(join(dir, 'tuned'))
    await writeFile(join(dir, 'tuned/weights'), 'heavy')
    await writeFile(join(dir, 'turn.py'), "import os\nos.rename('models/me/tuned/weights', 'light')\n")
    const recipe = await completeRecipe(relative('', dir), {
      models: [{ name: 'me/tuned', folder: 'tuned' }],
      script: { run: 'turn.py' }
    })
    const image = await builderIn(join(dir, 'cache')).build(recipe)
    const { root, config } = await unpacked(image, join(dir, 'made'))
    expect(await readFile(join(root, 'light'), 'utf8')).toBe('heavy')
    expect(await readlink(join(root, 'models'))).toContain(IMAGE_MODELS_SLOT)
    expect(image.models?.files.map(({ path }) => path)).toEqual(['models--me--tuned/refs/main'])
    expect(config).toContain('HF_HUB_OFFLINE=1')
  })

  it('is not reused when a nested requirements file differs', async () => {
    const recipeWith = async (more: string): Promise<Recipe> =>
      await completeRecipe(await folder({ 'all.txt': '-r more.txt', 'more.txt': more }), { python: 'all.txt' })
    const builder = builderIn(join(dir, 'cache'))
    await builder.build(await recipeWith('# none'))
    expect(await builder.isBuilt(await recipeWith('six'))).toBe(false)
  })

  it.each(['3.12', '3.15'])('runs Python %s with its wheels, and so does the script', async version => {
    const app = await folder({
      '.python-version': `${version}\n`,
      'requirements.txt': 'numpy==2.5.5\n',
      'note.py': "import sys\nopen('built-by', 'w').write(sys.version)\n",
      'image.json': { python: 'requirements.txt', script: { run: 'note.py' } }
    })
    const image = await builderIn(join(dir, 'cache')).build((await readRecipe(app)) ?? expect.unreachable())
    const { root } = await unpacked(image, join(app, 'made'))
    const run = (...argv: string[]): string =>
      execFileSync('bwrap', ['--unshare-all', '--ro-bind', root, '/', '--proc', '/proc', '--dev', '/dev', ...argv], {
        env: { PATH: '/usr/local/bin:/usr/bin:/bin' },
        encoding: 'utf8'
      }).trim()
    const program = 'import ctypes, lzma, numpy, sqlite3, ssl, sys; print(numpy.arange(4).sum(), sys.version)'
    for (const python of ['python', '/usr/bin/python3']) expect(run(python, '-c', program)).toMatch(`6 ${version}.`)
    const compiled = 'import json, numpy, os; print([os.path.exists(it.__spec__.cached) for it in (json, numpy)])'
    expect(run('python', '-c', compiled)).toBe('[True, True]')
    expect(run('numpy-config', '--version')).toBe('2.5.5')
    expect(await readFile(join(root, 'built-by'), 'utf8')).toMatch(`${version}.`)
  })

  it('has the same id when its Python is built in another cache', async () => {
    const recipe = await completeRecipe(dir, { python_version: '3.15' })
    const first = await builderIn(join(dir, 'cache')).build(recipe)
    expect((await builderIn(join(dir, 'second-cache')).build(recipe)).id).toBe(first.id)
  })

  it('is refused with a Python that does not exist', async () => {
    const building = builderIn(join(dir, 'cache')).build(await completeRecipe(dir, { python_version: '3.99' }))
    await expect(building).rejects.toMatchObject({
      code: 'NS_E_IMAGE',
      remedy: expect.stringContaining('python_version') as string
    })
  })

  it('is refused with the name of a package that does not exist, and leaves nothing behind', async () => {
    const recipe = await completeRecipe(dir, { debian: ['no-such-package-1'] })
    const cacheDir = join(dir, 'other-cache')
    await expect(builderIn(cacheDir).build(recipe)).rejects.toMatchObject({
      code: 'NS_E_IMAGE',
      message: expect.stringContaining('no-such-package-1') as string
    })
    expect(await readdir(join(cacheDir, 'images/unfinished'))).toEqual([])
  })
})

/** Imports and extracts an image. Returns its root directory and config text. */
async function unpacked(image: BuiltImage, dir: string): Promise<{ root: string; config: string }> {
  const root = join(dir, 'root')
  await mkdir(root, { recursive: true })
  const blobs = await openBlobStore(join(dir, 'blobs'))
  try {
    const { config, layers } = await readArchive(image.archive('localhost/tried:1', signal), blobs, {
      maxBytes: 2 ** 30,
      architecture: process.arch === 'x64' ? 'amd64' : process.arch,
      signal
    })
    expect(config.sha256).toBe(image.id)
    for (const [i, layer] of layers.entries()) {
      await writeFile(join(dir, `${i}.tar.gz`), await bytesOf(blobs.open(layer.sha256)))
      execFileSync('tar', ['-C', root, '-xzf', join(dir, `${i}.tar.gz`)])
    }
    return { root, config: String(await bytesOf(blobs.open(config.sha256))) }
  } finally {
    await blobs.close()
  }
}

describe('the recipe of an image', () => {
  it('is image.json, or a requirements.txt alone', async () => {
    const dir = await folder()
    expect(await readRecipe(dir)).toBeUndefined()
    await writeFile(join(dir, 'requirements.txt'), 'numpy\n')
    expect(await readRecipe(dir)).toMatchObject({
      python: 'requirements.txt',
      texts: { 'requirements.txt': 'numpy\n' }
    })
    await writeFile(join(dir, 'image.json'), '{"debian": ["jq"]}')
    expect(await readRecipe(dir)).toMatchObject({ debian: ['jq'], npm: [], files: [] })
  })

  it('reports invalid fields and missing files', async () => {
    const dir = await folder()
    await writeFile(join(dir, 'image.json'), '{"files": [{"from": "https://a/b", "path": "x", "to": "y"}]}')
    await expect(readRecipe(dir)).rejects.toMatchObject({
      code: 'NS_E_IMAGE',
      message: expect.stringContaining('/files/0/from') as string
    })
    await writeFile(join(dir, 'image.json'), '{"python": "missing.txt"}')
    await expect(readRecipe(dir)).rejects.toThrow('missing.txt')
  })
})
