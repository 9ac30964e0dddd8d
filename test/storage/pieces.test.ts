import { hash } from 'node:crypto'
import { chmod, open, readdir, readFile, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { type ListedFile, PIECE_BYTES } from '../../src/model/asset.ts'
import { NightshiftError } from '../../src/model/errors.ts'
import { LIMITS } from '../../src/model/limits.ts'
import type { RangeReader } from '../../src/model/task.ts'
import { downloadTree, type PieceSources } from '../../src/storage/pieces/download.ts'
import { encodeListing, parseListing } from '../../src/storage/pieces/listing.ts'
import { TreeStore } from '../../src/storage/pieces/tree-store.ts'
import type { Tree } from '../../src/storage/pieces/tree.ts'
import { folder } from '../support/folder.ts'

const { signal } = new AbortController()
/** Each piece is filled with one letter. The last is short. */
const fileOf = (letters: string): Buffer =>
  Buffer.concat(Array.from(letters, (it, i) => Buffer.alloc(i === letters.length - 1 ? 1000 : PIECE_BYTES, it)))

class Source {
  readonly listing: Buffer
  readonly asked: string[] = []
  readonly #files: Readonly<Record<string, Buffer>>
  readonly #pieces = new Map<string, Buffer>()
  /** returns what arrives of a piece */
  tamper: (piece: Buffer) => Buffer = piece => piece

  constructor(files: Readonly<Record<string, Buffer>>) {
    this.#files = files
    const listed = Object.entries(files).map(([path, data]): ListedFile => {
      const starts = Array.from({ length: Math.ceil(data.length / PIECE_BYTES) }, (_, i) => i * PIECE_BYTES)
      const pieces = starts.map(start => data.subarray(start, start + PIECE_BYTES))
      for (const piece of pieces) this.#pieces.set(hash('sha256', piece), piece)
      return { path, size: data.length, pieces: pieces.map(piece => hash('sha256', piece)) }
    })
    this.listing = encodeListing(listed)
  }

  readonly fetch: PieceSources['fetch'] = async ({ sha256 }, into) => {
    const piece = this.#pieces.get(sha256) as Buffer
    const arriving = this.tamper(piece)
    this.asked.push(piece.toString('latin1', 0, 1))
    await into.put(arriving)
  }

  /** Opens the store anew, as after a kill. */
  async download(dir: string, more: Partial<PieceSources> = {}): Promise<Tree> {
    const store = await TreeStore.open(dir)
    const tree = await store.add(this.listing, 0)
    await downloadTree(store, tree, { fetch: this.fetch, ...more }, signal)
    for (const { path, file } of tree.entries)
      expect((await readFile(file.path)).equals(this.#files[path] as Buffer), path).toBe(true)
    return tree
  }
}

describe('a tree that arrives in pieces', () => {
  it('has each distinct piece fetched once, and each distinct file stored once', async () => {
    const dir = await folder()
    const source = new Source({ a: fileOf('aabc'), 'x/copy': fileOf('aabc'), b: fileOf('bd'), empty: Buffer.alloc(0) })
    await source.download(dir)
    expect(source.asked.sort()).toEqual(['a', 'b', 'c', 'd'])
    expect(await readdir(join(dir, 'files'))).toHaveLength(3)
  })

  it('takes from an earlier version what has not changed, and outlives it', async () => {
    const dir = await folder()
    const first = await new Source({ weights: fileOf('abcd'), same: fileOf('s') }).download(dir)
    const source = new Source({ weights: fileOf('aXcd'), same: fileOf('s') })
    await source.download(dir)
    const store = await TreeStore.open(dir)
    await store.remove(store.get(first.version) as Tree)
    await source.download(dir)
    expect(source.asked).toEqual(['X'])
    expect(await readdir(join(dir, 'files'))).toHaveLength(2)
  })

  it('goes on after an interruption that has left a hole', async () => {
    const dir = await folder()
    const source = new Source({ weights: fileOf('abcde') })
    const failing: PieceSources['fetch'] = async (ref, into, stop) => {
      if (ref.sha256 !== hash('sha256', Buffer.alloc(PIECE_BYTES, 'b'))) return await source.fetch(ref, into, stop)
      await expect.poll(async () => (await stat(await onlyFile(dir))).size).toBe(4 * PIECE_BYTES + 1000)
      throw new NightshiftError('NS_E_BLOB_MISSING', 'gone')
    }
    await expect(source.download(dir, { fetch: failing })).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    await source.download(dir)
    expect(source.asked.sort()).toEqual(['a', 'b', 'c', 'd', 'e'])
  })

  it.each([
    ['overwritten', ['b'], async (path: string) => await write(path, PIECE_BYTES + 5)],
    ['cut short', ['b', 'c'], async (path: string) => await truncate(path, PIECE_BYTES + 5)],
    ['made longer', [], async (path: string) => await write(path, 3 * PIECE_BYTES)]
  ])('is repaired after it was %s', async (_, fetched, damage) => {
    const dir = await folder()
    const source = new Source({ weights: fileOf('abc') })
    await source.download(dir)
    await chmod(await onlyFile(dir), 0o600)
    await damage(await onlyFile(dir))
    await source.download(dir)
    expect(source.asked.slice(3).sort()).toEqual(fetched)
  })

  it('has a damaged piece fetched again, but not for ever', async () => {
    const source = new Source({ weights: fileOf('a') })
    source.tamper = piece => (source.asked.length < 2 ? Buffer.alloc(piece.length) : piece)
    await source.download(await folder())
    expect(source.asked).toHaveLength(3)
    source.tamper = piece => piece.subarray(1)
    await expect(source.download(await folder())).rejects.toMatchObject({ code: 'NS_E_BLOB_CORRUPT' })
  })

  it('resumes at its origin, and turns to the coordinator for what is wrong there', async () => {
    const source = new Source({ weights: fileOf('abcd') })
    const atOrigin = fileOf('abXd')
    const starts: number[] = []
    const origin: RangeReader = async function* (start, end) {
      starts.push(start / PIECE_BYTES)
      // the first connection breaks within the second piece
      yield atOrigin.subarray(start, start === 0 ? PIECE_BYTES + 77 : end)
    }
    const failures: unknown[] = []
    await source.download(await folder(), { origin: () => origin, onOriginFailure: error => failures.push(error) })
    expect(starts).toEqual([0, 1, 2])
    expect(failures).toMatchObject([{ code: 'NS_E_BLOB_CORRUPT' }])
    expect(source.asked.sort()).toEqual(['c', 'd'])
  })
})

const empty = (path: string): ListedFile => ({ path, size: 0, pieces: [] })

it.each([
  ['a path that leaves it', [empty('../up')], 'NS_E_ASSET'],
  ['a file that is also a directory', [empty('a'), empty('a/b')], 'NS_E_ASSET'],
  ['too few pieces', [{ path: 'a', size: 1, pieces: [] }], 'NS_E_ASSET'],
  ['no file', [], 'NS_E_ASSET'],
  ['too many bytes', [{ path: 'a', size: LIMITS.assetBytes + 1, pieces: [] }], 'NS_E_TOO_LARGE']
])('refuses a listing with %s', (_, files, code) => {
  expect(() => parseListing(encodeListing(files))).toThrow(expect.objectContaining({ code }) as Error)
})

async function onlyFile(dir: string): Promise<string> {
  return join(dir, 'files', ...(await readdir(join(dir, 'files'))))
}

async function write(path: string, position: number): Promise<void> {
  await using file = await open(path, 'r+')
  await file.write('damage', position)
}
