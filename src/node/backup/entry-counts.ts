import { join } from 'node:path'
import { openBlobStore } from '../../storage/blob-store.ts'
import { openLevel } from '../../storage/leveldb.ts'
import { storedEntries } from '../../storage/stamps.ts'
import { blobDirectory } from '../../util/paths.ts'

/** LevelDB takes a truncated log for a crash and drops its tail in silence, so a backup states what it must hold. */
export interface EntryCounts {
  readonly records: number
  readonly blobs: number
}

/**
 * Counts what a data directory holds, and verifies the checksums of its records.
 * @throws NS_E_DATA_CORRUPT
 */
export async function countEntries(dataDir: string): Promise<EntryCounts> {
  const level = await openLevel(join(dataDir, 'state'))
  const records = await count(storedEntries(level)).finally(async () => await level.close())
  const store = await openBlobStore(blobDirectory(dataDir))
  const blobs = await count(store.hashes()).finally(async () => await store.close())
  return { records, blobs }
}

async function count(items: AsyncIterable<unknown>): Promise<number> {
  let total = 0
  for await (const _ of items) total++
  return total
}
