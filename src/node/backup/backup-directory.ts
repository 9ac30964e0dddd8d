import { mkdir, mkdtemp, readdir, readFile, rename } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { removeTree } from '../../fs/remove-tree.ts'
import { fsyncDirectory, replaceFile } from '../../fs/replace-file.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { tryParseJson } from '../../util/json.ts'
import { copyTree, measureTree } from './copy-tree.ts'
import type { BackupSnapshot } from './snapshots.ts'
import { LAST_BACKUP_FILE } from '../../service/problems/problems.ts'
import { blobDirectory } from '../../util/paths.ts'

// A backup is a data directory with a manifest.

export const MANIFEST_FILE = 'backup.json'
const Manifest = Type.Object({
  /** milliseconds since the epoch */
  takenAt: Type.Integer(),
  entries: Type.Object({ records: Type.Integer(), blobs: Type.Integer() }),
  /** of the large blobs */
  content: Type.Object({ files: Type.Integer(), bytes: Type.Integer() })
})
export type BackupManifest = Static<typeof Manifest>

/** @throws NS_E_USAGE if `dir` exists and is not an empty directory */
export async function requireUnused(dir: string, remedy: string): Promise<void> {
  const names = await readdir(dir).catch((error: NodeJS.ErrnoException) => (error.code === 'ENOENT' ? [] : ['?']))
  if (names.length > 0) throw new NightshiftError('NS_E_USAGE', `${dir} exists already`, { remedy })
}

/** Fills a temporary directory beside `dir`, and renames it once it is complete. */
export async function createWhole<T>(dir: string, fill: (partial: string) => Promise<T>): Promise<T> {
  let partial: string | undefined
  try {
    await mkdir(dirname(dir), { recursive: true, mode: 0o700 })
    partial = await mkdtemp(`${dir}.part-`)
    const result = await fill(partial)
    await rename(partial, dir)
    await fsyncDirectory(dirname(dir))
    return result
  } catch (error) {
    if (partial !== undefined) await removeTree(partial)
    if (error instanceof NightshiftError) throw error
    throw new NightshiftError('NS_E_DISK', `${dir} could not be written: ${errorMessage(error)}`, {
      remedy: 'check that its disk has space and that you may write there; nothing was left behind',
      cause: error
    })
  }
}

/** Copies a snapshot to `dir`, and removes the snapshot. Returns the backup's size in bytes. */
export async function saveSnapshot(snapshot: BackupSnapshot, dir: string, signal: AbortSignal): Promise<number> {
  try {
    const size = await createWhole(dir, async partial => {
      await copyTree(snapshot.dir, partial, signal)
      const { files, bytes } = await measureTree(partial)
      if (files !== snapshot.files)
        throw new NightshiftError('NS_E_ABORTED', 'the snapshot was removed while it was copied', {
          remedy: 'a start of the coordinator does that: take the backup again'
        })
      const { takenAt, entries } = snapshot
      const manifest: BackupManifest = { takenAt, entries, content: await measureContent(partial) }
      await replaceFile(join(partial, MANIFEST_FILE), JSON.stringify(manifest, undefined, 2))
      return bytes
    })
    const dataDir = dirname(dirname(snapshot.dir))
    // the backup is whole, even if the coordinator's disk has no space for this
    await replaceFile(join(dataDir, LAST_BACKUP_FILE), `${snapshot.takenAt}\n`).catch(() => undefined)
    return size
  } finally {
    await removeTree(snapshot.dir)
  }
}

/** @throws NS_E_USAGE if `dir` is no backup; NS_E_DATA_CORRUPT if a part of it is missing */
export async function readBackupManifest(dir: string): Promise<BackupManifest> {
  const manifest = tryParseJson(await readFile(join(dir, MANIFEST_FILE), 'utf8').catch(() => ''))
  if (!Value.Check(Manifest, manifest))
    throw new NightshiftError('NS_E_USAGE', `${dir} is not a backup: it has no readable ${MANIFEST_FILE}`, {
      remedy: 'name a directory that "nightshift backup" made'
    })
  const { files, bytes } = await measureContent(dir)
  const required = ['identity.key', 'service.key', 'state/CURRENT', 'blobs/small/CURRENT']
  const found = await Promise.all(required.map(async name => await readFile(join(dir, name)).catch(ignoreMissing)))
  const missing = required.filter((_, index) => found[index] === undefined)
  if (files !== manifest.content.files || bytes !== manifest.content.bytes) missing.push('a part of blobs/large')
  if (missing.length > 0)
    throw new NightshiftError('NS_E_DATA_CORRUPT', `the backup ${dir} lacks ${missing.join(' and ')}`, {
      remedy: 'copy it again from where it is kept, or use another backup'
    })
  return manifest
}

async function measureContent(dir: string): Promise<BackupManifest['content']> {
  return (await measureTree(join(blobDirectory(dir), 'large')).catch(ignoreMissing)) ?? { files: 0, bytes: 0 }
}
