import { execFileSync } from 'node:child_process'
import { mkdir, readdir, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { blobSource, bypassSource, openSource } from '../../../src/data/sources/input-files.ts'
import { openBlobStore } from '../../../src/storage/blob-store.ts'
import { textOf } from '../../support/bytes.ts'
import { folder } from '../../support/folder.ts'

const contents = async (
  files: ReadonlyArray<{ path: string; size: number; open: () => AsyncIterable<Uint8Array> }>
): Promise<Array<[string, string]>> =>
  await Promise.all(
    files.map(async (file): Promise<[string, string]> => {
      const text = await textOf(file.open())
      expect(file.size).toBe(Buffer.byteLength(text))
      return [file.path, text]
    })
  )

const spooled = async (): Promise<string[]> =>
  (await readdir(tmpdir())).filter(name => name.startsWith('nightshift-stdin-'))

describe('openSource', () => {
  it('reads arbitrary ranges of a single file repeatedly', async () => {
    const dir = await folder({ 'in.txt': 'hello world' })
    const { files, close } = await openSource(join(dir, 'in.txt'))
    expect(await contents(files)).toEqual([['in.txt', 'hello world']])
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 15 }), fc.integer({ min: 0, max: 15 }), async (start, end) => {
        expect(await textOf(files[0]!.open({ start, end }))).toBe('hello world'.slice(start, Math.max(start, end)))
      })
    )
    await close()
  })

  it('reads a directory recursively in path order, skipping file manager metadata', async () => {
    const data = { 'b.txt': 'B', 'a/z': 'Z', 'a/b/c': 'C', 'a.txt': 'A', '.hidden': 'H' }
    const dir = await folder({ ...data, '.DS_Store': 'x', 'a/Thumbs.db': 'x' })
    const { files } = await openSource(dir)
    expect(await contents(files)).toEqual([
      ['.hidden', 'H'],
      ['a.txt', 'A'],
      ['a/b/c', 'C'],
      ['a/z', 'Z'],
      ['b.txt', 'B']
    ])
  })

  it.each([['hello'], ['']])('reads stdin %j more than once and leaves no file behind', async text => {
    const before = await spooled()
    const { files, close } = await openSource('-', { stdin: Readable.from([Buffer.from(text)], { objectMode: false }) })
    expect(await spooled()).toEqual(before)
    expect(await contents(files)).toEqual([['stdin', text]])
    expect(await textOf(files[0]!.open({ start: 1, end: 3 }))).toBe(text.slice(1, 3))
    await close()
    if (text !== '') await expect(textOf(files[0]!.open())).rejects.toThrow()
  })

  it('stops spooling when cancelled, or when stdin fails', async () => {
    const before = await spooled()
    const controller = new AbortController()
    const waiting = openSource('-', { stdin: new Readable({ read() {} }), signal: controller.signal })
    controller.abort()
    await expect(waiting).rejects.toMatchObject({ name: 'AbortError' })
    const failing = new Readable({
      read() {
        this.destroy(new Error('the pipe broke'))
      }
    })
    await expect(openSource('-', { stdin: failing })).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      message: expect.stringContaining('the pipe broke')
    })
    expect(await spooled()).toEqual(before)
  })

  it('follows symlinks that leave the directory, and reports where they lead', async () => {
    const dir = await folder({ 'in/a': 'a', 'in/.git/annex': 'x', 'store/b': 'b', 'set/deep/c': 'c', 'far/d': 'd' })
    const links = { 'in/b': 'store/b', 'in/same': 'in/a', 'in/set': 'set', 'set/d': 'far/d', 'in/x': 'in/.git/annex' }
    for (const [path, target] of Object.entries(links)) await symlink(join(dir, target), join(dir, path))
    const { files } = await openSource(join(dir, 'in'))
    expect(
      await Promise.all(files.map(async file => [file.path, await textOf(file.open()), file.externalDir]))
    ).toEqual([
      ['.git/annex', 'x', undefined],
      ['a', 'a', undefined],
      ['b', 'b', join(dir, 'store')],
      ['same', 'a', undefined],
      ['set/d', 'd', join(dir, 'far')],
      ['set/deep/c', 'c', join(dir, 'set')],
      ['x', 'x', join(dir, 'in/.git')]
    ])
    await symlink('../in', join(dir, 'set/back'))
    await expect(openSource(join(dir, 'in'))).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  })

  it('explains why an input is unreadable', async () => {
    const dir = await folder({ 'full/a': '' })
    await mkdir(join(dir, 'empty'))
    await mkdir(join(dir, 'broken'))
    await symlink('../absent', join(dir, 'broken/link'))
    await mkdir(join(dir, 'loop'))
    await symlink('.', join(dir, 'loop/self'))
    execFileSync('mkfifo', [join(dir, 'pipe')])
    for (let i = 0; i < 20; i++) {
      await mkdir(join(dir, `doubled/${i}`), { recursive: true })
      for (const name of ['a', 'b']) await symlink(`../${i + 1}`, join(dir, `doubled/${i}`, name))
    }
    await mkdir(join(dir, 'doubled/20'))
    const cases: Array<[string, string]> = [
      ['absent', 'does not exist'],
      ['empty', 'holds no file'],
      ['broken', 'dangling'],
      ['loop', 'self'],
      ['pipe', 'neither a file nor a directory'],
      ['doubled', 'too many symlinks']
    ]
    for (const [path, words] of cases) {
      const error = await openSource(join(dir, path)).catch((error: unknown) => error)
      expect(error).toMatchObject({
        code: 'NS_E_INPUT_UNREADABLE',
        message: expect.stringContaining(join(dir, path)),
        remedy: expect.any(String)
      })
      expect((error as Error).message).toContain(words)
    }
  })
})

describe('other sources', () => {
  it('reads blobs', async () => {
    const blobs = await openBlobStore(await folder())
    try {
      const ref = { path: 'd/a', ...(await blobs.put(Buffer.from('hello'))) }
      const files = blobSource(blobs, [ref])
      expect(await contents(files)).toEqual([['d/a', 'hello']])
      expect(await textOf(files[0]!.open({ start: 1, end: 3 }))).toBe('el')
      expect(() => blobSource(blobs, [{ ...ref, path: '../a' }])).toThrow(
        expect.objectContaining({ code: 'NS_E_PATH_UNSAFE' })
      )
      await expect(textOf(blobSource(blobs, [{ ...ref, sha256: '0'.repeat(64) }])[0]!.open())).rejects.toMatchObject({
        code: 'NS_E_BLOB_MISSING'
      })
    } finally {
      await blobs.close()
    }
  })

  it('has one empty file when bypassed', async () => {
    expect(await contents(bypassSource())).toEqual([['data.bin', '']])
  })
})
