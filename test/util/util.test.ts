import { chmod, chown, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { backoff } from '../../src/util/backoff.ts'
import { BoundedMap } from '../../src/util/bounded-map.ts'
import { privateFolder } from '../../src/fs/private-folder.ts'
import { replaceFile } from '../../src/fs/replace-file.ts'
import { workFolder } from '../../src/fs/work-folder.ts'

describe('backoff', () => {
  it('doubles from the first wait to the longest, with jitter of up to a half', () => {
    const policy = { firstMs: 200, mostMs: 30_000 }
    expect([0, 1, 2, 3, 20, 5000].map(failures => backoff(policy, failures, 0.5))).toEqual([
      200, 200, 400, 800, 30_000, 30_000
    ])
    expect([0, 0.999].map(random => backoff(policy, 2, random))).toEqual([200, 600])
  })
})

describe('a bounded map', () => {
  it('forgets the entry that was set longest ago', () => {
    const map = new BoundedMap<string, number>(2)
    map.set('a', 1).set('b', 2).set('a', 3).set('c', 4)
    expect([...map]).toEqual([
      ['a', 3],
      ['c', 4]
    ])
  })
})

it('unfinished work, and all that lies beside it, is for its user alone', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-util-'))
  await workFolder(join(dir, 'cache', 'unfinished'))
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

  it('replaces the content, for the owner only unless told otherwise, and leaves nothing beside it', async () => {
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

describe.skipIf(process.platform === 'win32')('a private folder', () => {
  let dir: string
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-util-'))
  })
  afterEach(async () => {
    await rm(dir, { recursive: true })
  })

  it('is closed to others, also when it was there before', async () => {
    await chmod(dir, 0o755)
    await privateFolder(dir)
    await privateFolder(join(dir, 'new'))
    for (const path of [dir, join(dir, 'new')]) expect((await stat(path)).mode & 0o777).toBe(0o700)
  })

  it.runIf(process.getuid?.() === 0)("is refused when it is another user's", async () => {
    await chown(dir, 65534, 65534)
    await expect(privateFolder(dir)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
  })

  it.runIf(process.getuid?.() === 0)('or has what another user put there while it was open, at every try', async () => {
    await chmod(dir, 0o1777)
    await privateFolder(join(dir, 'state'))
    await chown(join(dir, 'state'), 65534, 65534)
    for (const _ of ['first', 'again']) await expect(privateFolder(dir)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    expect((await stat(dir)).mode & 0o7777).toBe(0o1777)
  })

  it.runIf(process.getuid?.() === 0)('or in one that another user made first in a shared folder', async () => {
    await chmod(dir, 0o1777)
    await privateFolder(join(dir, 'nodes'))
    await chown(join(dir, 'nodes'), 65534, 65534)
    await expect(privateFolder(join(dir, 'nodes/worker'))).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })
})
