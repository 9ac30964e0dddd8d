import { randomBytes } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import type { Store } from '../../src/model/services.ts'
import { Snapshots } from '../../src/node/backup/snapshots.ts'
import { SMALL_BLOB_BYTES } from '../../src/model/services.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { bytesOf, collect } from '../support/bytes.ts'

const openStore = async (dir: string): Promise<Store> =>
  await openDurableStore({ dir: join(dir, 'state'), mirrorDir: join(dir, 'mirror'), log: () => undefined })

it('keeps the records and blobs that are deleted while a snapshot is taken', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-snapshots-'))
  const [store, blobs] = [await openStore(dir), await openBlobStore(join(dir, 'blobs'))]
  onTestFinished(async () => {
    await Promise.all([store.close(), blobs.close()])
    await rm(dir, { recursive: true })
  })
  const contents = new Map<string, Buffer>()
  for (const bytes of [randomBytes(10), randomBytes(2 * SMALL_BLOB_BYTES)])
    contents.set((await blobs.put(bytes)).sha256, bytes)
  await store.batch([...contents.keys()].map(sha256 => ({ key: `ref/${sha256}`, value: '' })))
  // A job ends, and its content is collected, just after the database has been read from.
  const range: Store['range'] = async function* (bounds) {
    for await (const entry of store.range(bounds)) {
      await store.batch([...contents.keys()].map(sha256 => ({ key: `ref/${sha256}`, value: undefined })))
      for (const sha256 of contents.keys()) await blobs.delete(sha256)
      yield entry
    }
  }
  const snapshot = await (
    await Snapshots.open(dir, Object.create(store, { range: { value: range } }) as Store, blobs)
  ).take()

  expect(await collect(blobs.hashes())).toEqual([])
  const [savedStore, savedBlobs] = [await openStore(snapshot.dir), await openBlobStore(join(snapshot.dir, 'blobs'))]
  for (const [sha256, bytes] of contents) {
    expect(await savedStore.get(`ref/${sha256}`)).toBe('')
    expect(await bytesOf(savedBlobs.open(sha256))).toEqual(bytes)
  }
  await Promise.all([savedStore.close(), savedBlobs.close()])
})
