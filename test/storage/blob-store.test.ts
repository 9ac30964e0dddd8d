import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import files, { mkdir, mkdtemp, readdir, readFile, rename, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { SMALL_BLOB_BYTES } from '../../src/model/services.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import { DiskReserve } from '../../src/fs/disk-reserve.ts'
import { bytesOf, streamOf } from '../support/bytes.ts'
import { isKept } from '../support/memory.ts'

let dir: string
let blobs: Awaited<ReturnType<typeof openBlobStore>>
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  blobs = await openBlobStore(dir)
})
afterEach(async () => {
  await blobs.close()
  await rm(dir, { recursive: true })
})

const sha = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')
const ABSENT = 'f'.repeat(64)

async function filesOnDisk(): Promise<string[]> {
  const entries = await readdir(join(dir, 'large'), { recursive: true, withFileTypes: true })
  return entries.filter(entry => entry.isFile()).map(entry => entry.name)
}

it('does not retain a large buffer through a small slice', async () => {
  let first: WeakRef<object> | undefined
  let isFirstKept = true
  await blobs.put(
    (async function* () {
      for (let i = 0; i < 5; i++) {
        const large = new Uint8Array(1024 * 1024)
        first ??= new WeakRef(large.buffer)
        yield large.subarray(0, 2)
      }
      isFirstKept = await isKept(first!)
    })()
  )
  expect(isFirstKept).toBe(false)
})

it('coalesces one-byte writes instead of retaining each', async () => {
  const bytes = randomBytes(SMALL_BLOB_BYTES + 100)
  let first: WeakRef<object> | undefined
  let isFirstKept = true
  const { sha256 } = await blobs.put(
    (async function* () {
      for (const [i, byte] of bytes.entries()) {
        const piece = Uint8Array.of(byte)
        first ??= new WeakRef(piece)
        yield piece
        if (i === 10_000) isFirstKept = await isKept(first)
      }
    })()
  )
  expect(isFirstKept).toBe(false)
  expect(sha(await bytesOf(blobs.open(sha256)))).toBe(sha(bytes))
})

it('keepOnly deletes all other blobs', async () => {
  const all = [10, 20, 300_000, 400_000].map(size => randomBytes(size))
  for (const bytes of all) await blobs.put(bytes)
  await blobs.sync()
  const [small, , large] = all.map(sha)
  await blobs.keepOnly(new Set([small ?? '', large ?? '']))
  expect(await Promise.all(all.map(async bytes => await blobs.has(sha(bytes))))).toEqual([true, false, true, false])
  expect(await filesOnDisk()).toEqual([large])
})

describe.each([0, 1, SMALL_BLOB_BYTES, SMALL_BLOB_BYTES + 1, 300_000])('a blob of %i bytes', size => {
  const bytes = randomBytes(size)
  const ref = { sha256: sha(bytes), size }

  it.each([
    ['as a buffer', () => bytes],
    ['as a stream', () => streamOf(bytes.subarray(0, 10), bytes.subarray(10, 20_000), bytes.subarray(20_000))]
  ])('put %s reads back, also after a reopening', async (_, data) => {
    expect(await blobs.put(data(), { expect: ref.sha256, maxBytes: size })).toEqual(ref)
    await blobs.close()
    blobs = await openBlobStore(dir)
    expect(await blobs.has(ref.sha256)).toBe(true)
    expect(await blobs.size(ref.sha256)).toBe(size)
    expect((await bytesOf(blobs.open(ref.sha256))).equals(bytes)).toBe(true)
    const content = await blobs.content(ref.sha256)
    expect(sha(content instanceof Uint8Array ? content : await readFile(content.hostPath))).toBe(ref.sha256)
    expect(content instanceof Uint8Array).toBe(size <= SMALL_BLOB_BYTES)
  })

  it('is read in any range', async () => {
    await blobs.put(bytes)
    const position = fc.integer({ min: 0, max: size + 10 })
    await fc.assert(
      fc.property(position, position, async (start, end) => {
        expect(
          (await bytesOf(blobs.open(ref.sha256, { start, end }))).equals(bytes.subarray(start, Math.max(start, end)))
        ).toBe(true)
      }),
      { numRuns: 20 }
    )
  })

  it('is gone once deleted', async () => {
    await blobs.put(bytes)
    await blobs.delete(ref.sha256)
    expect(await blobs.has(ref.sha256)).toBe(false)
    await expect(bytesOf(blobs.open(ref.sha256))).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    await expect(blobs.content(ref.sha256)).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
  })

  it('supports concurrent puts', async () => {
    const refs = await Promise.all(
      Array.from({ length: 8 }, async (_, n) => await blobs.put(n % 2 === 0 ? bytes : streamOf(bytes)))
    )
    expect(refs).toEqual(Array(8).fill(ref))
    expect(await filesOnDisk()).toEqual(size > SMALL_BLOB_BYTES ? [ref.sha256] : [])
  })
})

describe.each([100, 100_000])('refused content of %i bytes', size => {
  const bytes = randomBytes(size)

  it.each([
    ['too large, as a buffer', () => bytes, { maxBytes: size - 1 }, 'NS_E_TOO_LARGE'],
    [
      'too large, as a stream',
      () => streamOf(bytes.subarray(0, 50), bytes.subarray(50)),
      { maxBytes: size - 1 },
      'NS_E_TOO_LARGE'
    ],
    ['with a wrong hash, as a buffer', () => bytes, { expect: ABSENT }, 'NS_E_BLOB_CORRUPT'],
    ['with a wrong hash, as a stream', () => streamOf(bytes), { expect: ABSENT }, 'NS_E_BLOB_CORRUPT']
  ])('%s leaves nothing behind', async (_, data, options, code) => {
    await expect(blobs.put(data(), options)).rejects.toMatchObject({ code })
    expect(await blobs.has(sha(bytes))).toBe(false)
    expect(await blobs.has(ABSENT)).toBe(false)
    expect(await filesOnDisk()).toEqual([])
  })

  it('from a failing source leaves no file and propagates the error', async () => {
    async function* failing(): AsyncIterable<Uint8Array> {
      yield bytes
      throw new Error('the wire broke')
    }
    await expect(blobs.put(failing())).rejects.toThrow('the wire broke')
    expect(await filesOnDisk()).toEqual([])
  })

  it('closes its source when cancelled midway', async () => {
    const controller = new AbortController()
    let closed = false
    async function* endless(): AsyncIterable<Uint8Array> {
      try {
        for (let n = 0; ; n++) {
          if (n === 3) controller.abort()
          yield bytes
        }
      } finally {
        closed = true
      }
    }
    await expect(blobs.put(endless(), { signal: controller.signal })).rejects.toMatchObject({ name: 'AbortError' })
    expect(closed).toBe(true)
    expect(await filesOnDisk()).toEqual([])
  })
})

it('spills many slow uploads to disk', async () => {
  const stop = new AbortController()
  const slow = async function* (): AsyncGenerator<Uint8Array> {
    // Interleave the uploads.
    for (let piece = 0; piece < 15; piece++) {
      yield Buffer.alloc(60_000)
      await setImmediate()
    }
    if (!stop.signal.aborted) await once(stop.signal, 'abort')
  }
  const puts = Array.from({ length: 200 }, async () => await blobs.put(slow(), { signal: stop.signal }))
  const ended = Promise.allSettled(puts)
  const incoming = join(dir, 'large', 'incoming')
  await vi.waitFor(async () => {
    const files = await Promise.all((await readdir(incoming)).map(async name => await stat(join(incoming, name))))
    expect(files.reduce((sum, { size }) => sum + size, 0)).toBeGreaterThan(200 * 500_000)
  })
  stop.abort()
  await ended
})

describe('a nearly full disk', () => {
  it('rejects content to leave space for the database', async () => {
    await blobs.close()
    blobs = await openBlobStore(dir, { reserve: new DiskReserve(dir, Infinity) })
    const endless = async function* (): AsyncGenerator<Uint8Array> {
      for (;;) yield randomBytes(1024 ** 2)
    }
    for (const data of [endless(), randomBytes(SMALL_BLOB_BYTES + 1), randomBytes(10)])
      await expect(blobs.put(data, { maxBytes: 64 * 1024 ** 2 })).rejects.toMatchObject({
        code: 'NS_E_DISK',
        message: `no space is left on the disk of ${dir}`
      })
    expect(await filesOnDisk()).toEqual([])
  })

  it('rejects single-piece streams and puts during a free-space check', async () => {
    await blobs.close()
    blobs = await openBlobStore(dir, { reserve: new DiskReserve(dir, Infinity) })
    const inOnePiece = async function* (): AsyncGenerator<Uint8Array> {
      yield randomBytes(SMALL_BLOB_BYTES + 1)
    }
    await expect(blobs.put(inOnePiece())).rejects.toMatchObject({ code: 'NS_E_DISK' })
    const together = await Promise.allSettled([1, 2, 3].map(async size => await blobs.put(randomBytes(size))))
    expect(together.map(({ status }) => status)).toEqual(['rejected', 'rejected', 'rejected'])
  })
})

describe('content of another store on this disk', () => {
  it('is adopted by hard link and outlives the other store', async () => {
    const there = join(dir, 'there')
    const other = await openBlobStore(there)
    const ref = await other.put(randomBytes(300_000))
    const small = await other.put(randomBytes(10))
    expect(await blobs.adopt(there, ref)).toBe(true)
    expect(await blobs.adopt(there, ref)).toBe(true)
    const nodeOf = async (store: string): Promise<number> =>
      (await stat(join(store, 'large', ref.sha256.slice(0, 2), ref.sha256))).ino
    expect(await nodeOf(dir)).toBe(await nodeOf(there))
    await other.delete(ref.sha256)
    await other.close()
    await rm(there, { recursive: true })
    expect(sha(await bytesOf(blobs.open(ref.sha256)))).toBe(ref.sha256)
    expect(await blobs.adopt(there, small)).toBe(false)
    expect(await blobs.adopt(there, { sha256: ABSENT, size: 300_000 })).toBe(false)
  })

  it('is not adopted if its size differs or it is a symlink', async () => {
    const there = join(dir, 'there')
    const other = await openBlobStore(there)
    const ref = await other.put(randomBytes(300_000))
    await other.close()
    expect(await blobs.adopt(there, { ...ref, size: 299_999 })).toBe(false)
    const file = join(there, 'large', ref.sha256.slice(0, 2), ref.sha256)
    await rename(file, join(dir, 'elsewhere'))
    await symlink(join(dir, 'elsewhere'), file)
    expect(await blobs.adopt(there, ref)).toBe(false)
    expect(await blobs.has(ref.sha256)).toBe(false)
  })
})

it('removes partial files on open', async () => {
  await blobs.put(randomBytes(50_000))
  const [kept] = await filesOnDisk()
  await mkdir(join(dir, 'large/incoming'), { recursive: true })
  await writeFile(join(dir, 'large/incoming/half'), 'half a blob')
  await blobs.close()
  blobs = await openBlobStore(dir)
  expect(await filesOnDisk()).toEqual([kept])
})

it('never builds a path from an invalid hash', async () => {
  for (const name of ['../../etc/passwd', '', 'A'.repeat(64), '..'.repeat(32)]) {
    expect(await blobs.has(name)).toBe(false)
    await expect(bytesOf(blobs.open(name))).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    await expect(blobs.content(name)).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    await blobs.delete(name)
  }
})

it('rejects a locked directory', async () => {
  await expect(openBlobStore(dir)).rejects.toMatchObject({ code: 'NS_E_DATA_LOCKED' })
})

it('stores a blob that arrives in thousands of mixed-size pieces', async () => {
  const bytes = randomBytes(5_000_000)
  const pieces: Uint8Array[] = []
  for (let at = 0; at < bytes.length; at += pieces.at(-1)?.length ?? 0)
    pieces.push(bytes.subarray(at, at + (pieces.length % 3000 === 2999 ? 1_500_000 : 251)))
  const ref = await blobs.put(streamOf(...pieces), { expect: sha(bytes) })
  expect(sha(await bytesOf(blobs.open(ref.sha256)))).toBe(sha(bytes))
})

it('keeps many tiny blobs', async () => {
  const all = Array.from({ length: 20_000 }, (_, n) => Buffer.from(`chunk ${n}`))
  const refs = await Promise.all(all.map(async bytes => await blobs.put(bytes)))
  await blobs.sync()
  expect(new Set(refs.map(({ sha256 }) => sha256)).size).toBe(all.length)
  const back = await Promise.all(refs.map(async ({ sha256 }) => await blobs.content(sha256)))
  expect(back.every((bytes, n) => bytes instanceof Uint8Array && all[n]?.equals(bytes))).toBe(true)
})

it('avoids cross-directory renames, which an app on the same file system can block', async () => {
  const moves = vi.spyOn(files, 'rename')
  syncBuiltinESMExports()
  try {
    const bytes = randomBytes(SMALL_BLOB_BYTES + 1)
    for (let i = 0; i < 2; i++) await blobs.put(streamOf(bytes))
    expect(moves.mock.calls.filter(([from, to]) => dirname(String(from)) !== dirname(String(to)))).toEqual([])
    expect(await filesOnDisk()).toEqual([sha(bytes)])
  } finally {
    moves.mockRestore()
    syncBuiltinESMExports()
  }
})
