// Reads a result from the user's directory, where anyone may have changed it since it was committed.
import { createHash } from 'node:crypto'
import { constants, type Stats } from 'node:fs'
import { type FileHandle, lstat, open } from 'node:fs/promises'
import { fileSha256 } from '../../../fs/file-hash.ts'
import type { CommittedFile } from '../../../model/commit-log.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { osPath } from '../../../util/os-string.ts'

/** A symlink or a named pipe may have taken the file's place. */
const READ_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

const openResult = async (path: string): Promise<FileHandle> => await open(osPath(path), READ_FLAGS)

const statOf = async (path: string): Promise<Stats | undefined> => await lstat(osPath(path)).catch(() => undefined)

/**
 * Checks that a file still has its committed content, and hashes it if that has not been done.
 * @returns the file with its hash and current ctime; undefined if it has changed, is gone or cannot be read
 */
export async function verifyCommittedFile(file: CommittedFile): Promise<CommittedFile | undefined> {
  const { path, size, modifiedMs, changedMs, sha256 } = file
  const info = await statOf(path)
  if (info?.isFile() !== true || info.size !== size) return undefined
  const isUntouched = info.ctimeMs === changedMs && info.mtimeMs === modifiedMs
  if (isUntouched && sha256 !== undefined) return file
  // Without a hash, a change of mode cannot be told from a change of content.
  if (!isUntouched && sha256 === undefined) return undefined
  const found = await fileSha256(path, undefined, openResult).catch(() => undefined)
  const isStable = (await statOf(path))?.ctimeMs === info.ctimeMs
  if (found === undefined || !isStable || found !== (sha256 ?? found)) return undefined
  return { path, size, modifiedMs, changedMs: info.ctimeMs, sha256: found }
}

/** Streams a verified file from `start` on. If it changes meanwhile, the stream fails before its last part. */
export async function* readVerified(file: CommittedFile, start = 0): AsyncGenerator<Uint8Array> {
  const handle = await openResult(file.path)
  const hash = createHash('sha256')
  let held: Buffer | undefined
  let position = 0
  try {
    if ((await handle.stat()).ctimeMs !== file.changedMs) throw changedError(file)
    for await (const part of handle.createReadStream({ autoClose: false }) as AsyncIterable<Buffer>) {
      if (position + part.length > file.size) throw changedError(file)
      if (held !== undefined && held.length > 0) yield held
      hash.update(part)
      held = part.subarray(Math.max(0, start - position))
      position += part.length
    }
  } finally {
    await handle.close()
  }
  if (hash.digest('hex') !== file.sha256) throw changedError(file)
  if (held !== undefined) yield held
}

export function changedError({ path }: Pick<CommittedFile, 'path'>): NightshiftError {
  return new NightshiftError('NS_E_BLOB_MISSING', `${path} has changed or is gone since its command wrote it`, {
    remedy: 'no other copy exists: run its command again; with --isolated the coordinator keeps one'
  })
}
