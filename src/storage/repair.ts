import { existsSync } from 'node:fs'
import { Level } from 'level'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Write } from '../model/services.ts'
import { removeDirectory } from '../fs/remove-tree.ts'
import { moveFile } from '../fs/replace-file.ts'
import { openError, openLevel, syncError } from './leveldb.ts'
import { batchesAfter, type Position, type Snapshot, intactSnapshots } from './mirror-files.ts'
import { verifiedHead, writeStamped } from './stamps.ts'

const WRITE_BATCH_SIZE = 1000

/** Paths of the new database while it is being built, and once it is complete but not yet in place. */
const buildingAt = (dir: string): string => `${dir}.building`
const repairedAt = (dir: string): string => `${dir}.repaired`

interface RepairResult {
  /** the last batch of the repaired database */
  readonly position: Position
  readonly snapshot: number
  /** batches applied after the snapshot */
  readonly batches: number
  /** path that the corrupt database was moved to */
  readonly kept: string
}

/**
 * Rebuilds the database from the mirror and moves the corrupt one aside. Crash-safe: the next open finds one of the
 * two, and the repair can be rerun.
 * @throws NS_E_DATA_LOCKED if a node uses the directory
 * @throws NS_E_DATA_CORRUPT if no intact snapshot can be replayed to the end
 */
export async function repairFromMirror(
  dir: string,
  mirrorDir: string,
  log: (message: string) => void
): Promise<RepairResult> {
  await finishRepair(dir, log)
  await throwIfLocked(dir)
  // another repair may be running
  await throwIfLocked(buildingAt(dir))
  await removeUnfinished(dir)
  for await (const snapshot of intactSnapshots(mirrorDir, log)) {
    const built = await build(buildingAt(dir), snapshot, mirrorDir, log)
    if (built === undefined) continue
    // a node may have been started meanwhile
    await throwIfLocked(dir)
    await moveFile(buildingAt(dir), repairedAt(dir))
    const kept = await moveCorruptAside(dir)
    await moveFile(repairedAt(dir), dir)
    return { ...built, snapshot: snapshot.position.n, kept }
  }
  await removeUnfinished(dir)
  throw new NightshiftError(
    'NS_E_DATA_CORRUPT',
    `the mirror ${mirrorDir} holds no intact snapshot that can be replayed to the end`,
    { remedy: 'restore the data directory from a backup' }
  )
}

/** Builds a database from a snapshot and the batches after it; undefined if those are corrupt. */
async function build(
  dir: string,
  { position, entries }: Snapshot,
  mirrorDir: string,
  log: (message: string) => void
): Promise<Pick<RepairResult, 'position' | 'batches'> | undefined> {
  await removeDirectory(dir)
  await using level = await openLevel(dir)
  try {
    let pending: Write[] = []
    const flush = async (): Promise<void> => {
      await writeStamped(level, [{ writes: pending, position }], { sync: true })
      pending = []
    }
    for await (const [key, value] of entries) if (pending.push({ key, value }) >= WRITE_BATCH_SIZE) await flush()
    await flush()
    let last = position
    let batches = 0
    for await (const batch of batchesAfter(mirrorDir, position)) {
      await writeStamped(level, [batch], { sync: false })
      last = batch.position
      batches++
    }
    // Rewrite the last stamp to sync the log: the library skips an empty batch.
    await writeStamped(level, [{ writes: [], position: last }], { sync: true })
    return { position: last, batches }
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw syncError(error, dir)
    log(`snapshot ${position.n} cannot be replayed to the end: ${error.message}`)
    return undefined
  }
}

async function throwIfLocked(dir: string): Promise<void> {
  if (!existsSync(dir)) return
  const level = new Level<string, string>(dir, { createIfMissing: false })
  try {
    await level.open()
    await level.close()
  } catch (error) {
    const known = openError(error, dir)
    // corruption is expected here
    if (known.code === 'NS_E_DATA_LOCKED') throw known
  }
}

async function moveCorruptAside(dir: string): Promise<string> {
  for (let i = 1; ; i++) {
    const kept = `${dir}.damaged-${i}`
    if (existsSync(kept)) continue
    if (existsSync(dir)) await moveFile(dir, kept)
    return kept
  }
}

/** Completes a repair that was interrupted after moving the corrupt database aside. */
export async function finishRepair(dir: string, log: (message: string) => void): Promise<void> {
  if (existsSync(dir) || !existsSync(repairedAt(dir))) return
  try {
    await moveFile(repairedAt(dir), dir)
  } catch (error) {
    throw openError(error, dir)
  }
  log('completed an interrupted repair')
}

export async function removeUnfinished(dir: string): Promise<void> {
  // in an archive unpacked by root, subdirectories may belong to another user
  for (const left of [buildingAt(dir), repairedAt(dir)]) await removeDirectory(left, { mayChange: true })
}

type DatabaseCheck =
  | { readonly state: 'whole'; readonly batch: number }
  | { readonly state: 'in use' | 'absent' }
  | { readonly state: 'damaged'; readonly why: string }

/** Runs the checks of a normal open, without modifying the data. */
export async function checkDatabase(dir: string): Promise<DatabaseCheck> {
  const level = new Level<string, string>(dir, { keyEncoding: 'utf8', valueEncoding: 'utf8', createIfMissing: false })
  try {
    await level.open()
  } catch (error) {
    const known = openError(error, dir)
    if (known.code === 'NS_E_DATA_LOCKED') return { state: 'in use' }
    return /does not exist|ENOENT/i.test(known.message) ? { state: 'absent' } : { state: 'damaged', why: known.message }
  }
  try {
    return { state: 'whole', batch: (await verifiedHead(level, dir)).n }
  } catch (error) {
    return { state: 'damaged', why: errorMessage(error) }
  } finally {
    await level.close()
  }
}
