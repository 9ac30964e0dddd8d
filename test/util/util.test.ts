import { chmod, chown, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { backoff } from '../../src/util/backoff.ts'
import { BoundedMap } from '../../src/util/bounded-map.ts'
import { ensurePrivateDirectory } from '../../src/fs/private-directory.ts'
import { replaceFile } from '../../src/fs/replace-file.ts'
import { createScratchDirectory } from '../../src/fs/scratch-directory.ts'

describe('backoff', () => {
  it('doubles up to the maximum, with jitter of up to half', () => {
    const policy = { firstMs: 200, maxMs: 30_000 }
    expect([0, 1, 2, 3, 20, 5000].map(failures => backoff(policy, failures, 0.5))).toEqual([
      200, 200, 400, 800, 30_000, 30_000
    ])
    expect([0, 0.999].map(random => backoff(policy, 2, random))).toEqual([200, 600])
  })
})

describe('a bounded map', () => {
  it('evicts the least recently set entry', () => {
    const map = new BoundedMap<string, number>(2)
    map.set('a', 1).set('b', 2).set('a', 3).set('c', 4)
    expect([...map]).toEqual([
      ['a', 3],
      ['c', 4]
    ])
  })

  it('also evicts when a default is inserted', () => {
    const map = new BoundedMap<string, number>(2)
    for (const key of ['a', 'b', 'a']) map.getOrInsert(key, map.size)
    map.getOrInsertComputed('c', () => 7)
    expect(Object.fromEntries(map)).toEqual({ a: 0, c: 7 })
  })
})

it('creates the parents of a work directory as private', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-util-'))
  await createScratchDirectory(join(dir, 'cache', 'unfinished'))
  expect((await stat(join(dir, 'cache'))).mode & 0o777).toBe(0o700)
  await rm(dir, { recursive: true })
})

describe('replaceFile', () => {
  let dir: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-util-'))
  })
  afterEach(async () => {
    await rm(dir, { recursive: true })
  })

  it('replaces the content with mode 0600 by default and leaves no temporary file', async () => {
    const file = join(dir, 'file')
    await writeFile(file, 'old and longer')
    await replaceFile(file, 'new')
    expect([await readFile(file, 'utf8'), (await stat(file)).mode & 0o777]).toEqual(['new', 0o600])
    await replaceFile(file, new Uint8Array([65]), { mode: 0o644 })
    expect([await readFile(file, 'utf8'), (await stat(file)).mode & 0o777]).toEqual(['A', 0o644])
    expect(await readdir(dir)).toEqual(['file'])
  })

  it('keeps the old content when the new one cannot be written', async () => {
    const file = join(dir, 'file')
    await writeFile(file, 'old')
    await expect(replaceFile(file, Symbol('no content') as never)).rejects.toThrow()
    expect(await readFile(file, 'utf8')).toBe('old')
  })
})

describe.skipIf(process.platform === 'win32')('a private directory', () => {
  let dir: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-util-'))
  })
  afterEach(async () => {
    await rm(dir, { recursive: true })
  })

  it('gets mode 0700 even if it already exists', async () => {
    await chmod(dir, 0o755)
    await ensurePrivateDirectory(dir)
    await ensurePrivateDirectory(join(dir, 'new'))
    for (const path of [dir, join(dir, 'new')]) expect((await stat(path)).mode & 0o777).toBe(0o700)
  })

  it.runIf(process.getuid?.() === 0)("is refused when it is another user's", async () => {
    await chown(dir, 65534, 65534)
    await expect(ensurePrivateDirectory(dir)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
  })

  it.runIf(process.getuid?.() === 0)("is rejected on every try if it holds another user's entries", async () => {
    await chmod(dir, 0o1777)
    await ensurePrivateDirectory(join(dir, 'state'))
    await chown(join(dir, 'state'), 65534, 65534)
    for (const _ of ['first', 'again'])
      await expect(ensurePrivateDirectory(dir)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    expect((await stat(dir)).mode & 0o7777).toBe(0o1777)
  })

  it.runIf(process.getuid?.() === 0)(
    'is rejected below a parent that another user created in a shared directory',
    async () => {
      await chmod(dir, 0o1777)
      await ensurePrivateDirectory(join(dir, 'nodes'))
      await chown(join(dir, 'nodes'), 65534, 65534)
      await expect(ensurePrivateDirectory(join(dir, 'nodes/worker'))).rejects.toMatchObject({
        code: 'NS_E_PATH_UNSAFE'
      })
    }
  )
})
