import { randomBytes } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { dirSize } from '../../src/runtime/hardware/usage.ts'
import { SMALL_BLOB_BYTES } from '../../src/model/services.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import { SmallBlobs } from '../../src/storage/small-blobs.ts'

it.each([
  { when: 'immediately', count: 1040, restarts: false },
  { when: 'at the next start, if the process exited first', count: 900, restarts: true }
])('reclaims the space of deleted small blobs $when', async ({ count, restarts }) => {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-deleted-'))
  onTestFinished(async () => await rm(dir, { recursive: true }))
  const store = await openBlobStore(dir)
  const refs = await Promise.all(
    Array.from({ length: count }, async () => await store.put(randomBytes(SMALL_BLOB_BYTES)))
  )
  const kept = await store.put(randomBytes(100))
  for (const { sha256 } of refs) await store.delete(sha256)
  await store.close()
  const again = await openBlobStore(dir)
  if (restarts) await again.keepOnly(new Set([kept.sha256]))
  expect(await again.has(kept.sha256)).toBe(true)
  await again.close()
  expect(await dirSize(dir, [], new AbortController().signal)).toBeLessThan(2 * 1024 ** 2)
})

it('reclaims the space of blobs that were deleted before they had left the write buffer', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-deleted-'))
  onTestFinished(async () => await rm(dir, { recursive: true }))
  const blobs = await SmallBlobs.open(dir, {})
  // one value stands for a group of writes, so that its deletion overtakes the flush
  await blobs.put('a'.repeat(64), randomBytes(17 * 1024 ** 2))
  await blobs.delete('a'.repeat(64))
  await blobs.close()
  expect(await dirSize(dir, [], new AbortController().signal)).toBeLessThan(2 * 1024 ** 2)
})
