import { randomUUID } from 'node:crypto'
import { link, realpath, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import type { SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { BlobRef } from '../../model/services.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { lentDirectory } from '../../util/paths.ts'
import type { ApiClient } from './api-client.ts'
import { hasOtherOwner, isRedirected, tracePath } from '../../fs/ownership.ts'
import { openChecked } from '../../fs/read-file.ts'

/** Smaller files are cheap enough to upload. */
const MIN_LINKED_BYTES = 16 * 1024 ** 2

/** A file linked into a coordinator's data directory. */
interface LinkedInput {
  /**
   * Registers the file with the coordinator. Returns undefined if it must be uploaded instead.
   * @param sha256 if omitted, the coordinator hashes the file later
   */
  readonly register: (client: ApiClient, sha256?: string) => Promise<BlobRef | undefined>
  readonly remove: () => Promise<void>
}

/**
 * Links a file into the data directory of the user's local coordinator, before it is read. Write access there
 * authenticates the caller, so the API need not open arbitrary host paths. Returns undefined if linking is not
 * possible.
 */
export async function linkIntoDataDir(
  dataDir: string | undefined,
  { hostPath, size }: SourceFile
): Promise<LinkedInput | undefined> {
  if (dataDir === undefined || hostPath === undefined || size < MIN_LINKED_BYTES) return undefined
  const name = randomUUID()
  const linkPath = join(lentDirectory(dataDir), name)
  const path = await realpath(hostPath)
  // Fall back to an upload, which has its own checks.
  if (isRedirected(hostPath, path)) return undefined
  try {
    // A hard link survives removal or replacement of the original. Across file systems only a symlink works.
    await link(path, linkPath).catch(async () => await symlink(path, linkPath))
    // Another user could silently alter the input of later jobs, or block all of the node's I/O threads on it.
    const info = await stat(linkPath)
    const writableByOthers = info.mode & (info.gid === process.getgid?.() ? 0o002 : 0o022)
    if (writableByOthers !== 0 || tracePath(linkPath).entries.some(entry => hasOtherOwner(entry.info)))
      throw new Error('another user can change it')
    // Open it the way the coordinator will.
    await (await openChecked(linkPath)).close()
  } catch {
    await removeFile(linkPath).catch(() => undefined)
    return undefined
  }
  const changed = String((await stat(linkPath, { bigint: true })).mtimeNs)
  return {
    remove: async () => await removeFile(linkPath),
    register: async (client, sha256) => {
      try {
        return await client.post<BlobRef>('/v1/computing/content/lent', { name, path, sha256, size, changed })
      } catch (error) {
        if (error instanceof NightshiftError && (sha256 === undefined || error.code === 'NS_E_BLOB_MISSING'))
          return undefined
        throw error
      }
    }
  }
}
