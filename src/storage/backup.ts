import { dirname } from 'node:path'
import type { Write } from '../model/services.ts'
import { requireDatabaseSpace } from '../fs/disk-reserve.ts'
import { removeDirectory } from '../fs/remove-tree.ts'
import { moveFile } from '../fs/replace-file.ts'
import { openLevel, syncError } from './leveldb.ts'
import { CHAIN_START } from './mirror-files.ts'
import { writeStamped } from './stamps.ts'

const BATCH_CHARS = 1024 * 1024
/** Not on the chain of any mirror, so a restored backup is never replayed into the data that replaced it. */
const POSITION = { n: 1, hash: CHAIN_START }

/**
 * Writes entries to a new database, which every release can open. It replaces `dir` once it is complete.
 * @throws NS_E_DISK, leaving nothing behind
 */
export async function writeBackup(dir: string, entries: AsyncIterable<readonly [string, string]>): Promise<void> {
  const partial = `${dir}.part`
  await removeDirectory(partial)
  await requireDatabaseSpace(dirname(dir))
  try {
    await fill(partial, entries)
    await removeDirectory(dir)
    await moveFile(partial, dir)
  } catch (error) {
    await removeDirectory(partial)
    throw syncError(error, dir)
  }
}

async function fill(dir: string, entries: AsyncIterable<readonly [string, string]>): Promise<void> {
  const level = await openLevel(dir)
  const pending: Write[] = []
  let chars = 0
  const flush = async (): Promise<void> => {
    await requireDatabaseSpace(dirname(dir))
    await writeStamped(level, [{ writes: pending.splice(0), position: POSITION }], { sync: true })
    chars = 0
  }
  try {
    for await (const [key, value] of entries) {
      pending.push({ key, value })
      chars += key.length + value.length
      if (chars >= BATCH_CHARS) await flush()
    }
    await flush()
  } finally {
    await level.close()
  }
}
