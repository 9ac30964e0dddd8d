import { createHash, randomBytes, randomUUID } from 'node:crypto'
import { lchown, link, mkdtemp, readdir, rename, rm, stat, symlink, utimes, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { BORROWED } from '../../src/coordinator/tables.ts'
import type { NightshiftError } from '../../src/model/errors.ts'
import { provisionalKey } from '../../src/model/pending-hash.ts'
import type { BlobRef, Store } from '../../src/model/services.ts'
import { BorrowedContent } from '../../src/node/borrowed-content.ts'
import { type OpenBlobStore, openBlobStore } from '../../src/storage/blob-store.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { bytesOf } from '../support/bytes.ts'

const BYTES = randomBytes(300_000)
const PARTS = [
  { start: 0, end: 10 },
  { start: 100_000, end: 200_000 }
]
const PART = Buffer.concat(PARTS.map(({ start, end }) => BYTES.subarray(start, end)))

let dir: string
let path: string
let store: Store
let stored: OpenBlobStore
let content: BorrowedContent
let lost: [sha256: string, error: NightshiftError][]
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  path = join(dir, 'input')
  await writeFile(path, BYTES)
  store = await openPlainStore(join(dir, 'state'))
  stored = await openBlobStore(join(dir, 'blobs'))
  lost = []
  await start()
})
afterEach(async () => {
  await content.close()
  await stored.close()
  await store.close()
  await rm(dir, { recursive: true, force: true })
})

async function start(): Promise<void> {
  content = await BorrowedContent.open(stored, {
    store,
    dir: join(dir, 'lent'),
    onLost: (...what) => {
      lost.push(what)
    }
  })
}

const refOf = (bytes: Uint8Array): BlobRef => ({
  sha256: createHash('sha256').update(bytes).digest('hex'),
  size: bytes.length
})

/** Lends the input by hard link, as the CLI does. */
async function lend(): Promise<BlobRef> {
  const name = randomUUID()
  await link(path, join(dir, 'lent', name))
  const ref = refOf(BYTES)
  await content.lend(name, { ...ref, path, changed: await changed() })
  return ref
}

/** Restarts with a chunk that an earlier release stored as ranges of another blob. */
async function borrow({ sha256, size }: BlobRef, of: string): Promise<void> {
  await content.close()
  await store.batch([BORROWED.put(sha256, { of, size, parts: PARTS })])
  await start()
}

async function changed(): Promise<string> {
  return String((await stat(path, { bigint: true })).mtimeNs)
}

it('reads a lent file in place and copies its ranges later, across a restart', async () => {
  const whole = await lend()
  const part = refOf(PART)
  await borrow(part, whole.sha256)
  expect([await content.size(whole.sha256), await content.size(part.sha256)]).toEqual([whole.size, part.size])
  expect((await bytesOf(content.open(whole.sha256, { start: 5, end: 50_000 }))).equals(BYTES.subarray(5, 50_000))).toBe(
    true
  )
  expect([await stored.has(whole.sha256), await stored.has(part.sha256)]).toEqual([false, false])

  // The hard link survives if the owner removes or replaces the file.
  await rename(path, join(dir, 'other'))
  await rm(join(dir, 'other'))
  await content.close()
  await start()
  content.copyParts()
  await vi.waitFor(async () => {
    expect(await stored.has(part.sha256)).toBe(true)
  })
  expect((await bytesOf(content.open(part.sha256))).equals(PART)).toBe(true)
  await content.delete(whole.sha256)
  expect([await content.has(whole.sha256), await content.has(part.sha256)]).toEqual([false, true])
  expect(await readdir(join(dir, 'lent'))).toEqual([])
  expect(lost).toEqual([])
})

it('leaks nothing when a range and its source are deleted during the copy', async () => {
  const [whole, part] = [await content.put(BYTES), refOf(PART)]
  await borrow(part, whole.sha256)
  let deleting: Promise<unknown> | undefined
  const put = stored.put.bind(stored)
  vi.spyOn(stored, 'put').mockImplementationOnce(async (data, options) => {
    const bytes = await bytesOf(data as AsyncIterable<Uint8Array>)
    deleting = Promise.all([whole, part].map(async ({ sha256 }) => await content.delete(sha256)))
    return await put(bytes, options)
  })
  await content.copy(part.sha256)
  await deleting
  expect([await content.has(whole.sha256), await content.has(part.sha256)]).toEqual([false, false])
})

it('copies content on demand, once, when a file path is needed', async () => {
  const whole = await lend()
  const part = refOf(PART)
  await borrow(part, whole.sha256)
  const places = await Promise.all([part, part, whole].map(async ({ sha256 }) => await content.content(sha256)))
  for (const place of places) expect(place).toHaveProperty('hostPath')
  expect((await bytesOf(stored.open(whole.sha256))).equals(BYTES)).toBe(true)
  expect(await readdir(join(dir, 'lent'))).toEqual([])
})

it('completes a read that overlaps a copy', async () => {
  const { sha256 } = await lend()
  const read: Uint8Array[] = []
  for await (const bytes of content.open(sha256)) {
    read.push(bytes)
    await content.copy(sha256)
  }
  expect(Buffer.concat(read).equals(BYTES)).toBe(true)
})

it.each([false, true])('rejects a file modified in place (mtime restored: %s)', async isHidden => {
  // A timestamp that can be restored exactly.
  const then = 1_000_000_000
  await utimes(path, then, then)
  const whole = await lend()
  const part = refOf(PART)
  await borrow(part, whole.sha256)
  await writeFile(path, randomBytes(BYTES.length))
  if (isHidden) await utimes(path, then, then)
  const refusal = {
    code: 'NS_E_INPUT_UNREADABLE',
    message: `${path} was changed before this coordinator had read all of it`
  }
  await expect(content.content(part.sha256)).rejects.toMatchObject(refusal)
  expect(lost).toMatchObject([[part.sha256, refusal]])
  expect(await stored.has(part.sha256)).toBe(false)
})

it('keeps a lent file until both its provisional key and its hash are deleted', async () => {
  const [name, { sha256, size }] = [randomUUID(), refOf(BYTES)]
  const key = provisionalKey(name)
  await link(path, join(dir, 'lent', name))
  await content.lend(name, { sha256: key, size, path, changed: await changed() })
  await content.alias(key, sha256)
  await content.delete(key)
  expect((await bytesOf(content.open(sha256))).equals(BYTES)).toBe(true)
  await content.delete(sha256)
  expect(await readdir(join(dir, 'lent'))).toEqual([])
})

it('rejects a file that is missing or changed since it was hashed', async () => {
  const ref = { ...refOf(BYTES), path }
  await expect(content.lend(randomUUID(), { ...ref, changed: await changed() })).rejects.toMatchObject({
    code: 'NS_E_BLOB_MISSING',
    message: `${path} cannot be read any more: ENOENT: no such file or directory`
  })
  const name = randomUUID()
  await link(path, join(dir, 'lent', name))
  await expect(content.lend(name, { ...ref, changed: '1' })).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
  expect([await content.has(ref.sha256), await readdir(join(dir, 'lent'))]).toEqual([false, []])
})

it.runIf(process.getuid?.() === 0)("rejects a lent file swapped for another user's symlink (TOCTOU)", async () => {
  const ref = await lend()
  // A file on another file system is lent by symlink, so its owner can swap it for another symlink.
  const [name = ''] = await readdir(join(dir, 'lent'))
  await symlink(path, join(dir, 'theirs'))
  await lchown(join(dir, 'theirs'), 65534, 65534)
  await rm(join(dir, 'lent', name))
  await symlink(join(dir, 'theirs'), join(dir, 'lent', name))
  await expect(bytesOf(content.open(ref.sha256))).rejects.toThrow(/another user/)
})

it.runIf(process.getuid?.() === 0)(
  'rejects a lent file that another user recreated, as is possible in /tmp',
  async () => {
    const then = 1_000_000_000
    await utimes(path, then, then)
    const [name, ref] = [randomUUID(), refOf(BYTES)]
    await symlink(path, join(dir, 'lent', name))
    await content.lend(name, { ...ref, path, changed: await changed() })
    await rm(path)
    await writeFile(path, randomBytes(BYTES.length))
    await utimes(path, then, then)
    await lchown(path, 65534, 65534)
    expect(await content.has(ref.sha256)).toBe(false)
    await expect(bytesOf(content.open(ref.sha256))).rejects.toThrow(/another user/)
  }
)
