import { randomUUID } from 'node:crypto'
import { link, realpath, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import type { SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { BlobRef } from '../../model/services.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { lentFolder } from '../../util/paths.ts'
import type { ApiClient } from './api-client.ts'
import { hasOtherOwner, isRedirected, tracePath } from '../../fs/ownership.ts'
import { openChecked } from '../../fs/read-file.ts'

/** Smaller files are sent: that takes no time. */
const LEAST_BYTES = 16 * 1024 ** 2

/** A file that has a second name in the folder of a coordinator. */
interface PlacedFile {
  /**
   * Has the coordinator take it. Undefined where it cannot, and wants it sent.
   * @param sha256 without it the coordinator hashes the file later, which earlier releases refuse
   */
  readonly give: (client: ApiClient, sha256?: string) => Promise<BlobRef | undefined>
  readonly remove: () => Promise<void>
}

/**
 * Puts a file into the folder of a coordinator of the same user, before it is read. Writing there proves who asks, so
 * the API need not let anybody name files of that machine. Undefined where that does not go.
 * @param dataDir of the coordinator
 */
export async function placeFile(
  dataDir: string | undefined,
  { hostPath, size }: SourceFile
): Promise<PlacedFile | undefined> {
  if (dataDir === undefined || hostPath === undefined || size < LEAST_BYTES) return undefined
  const name = randomUUID()
  const place = join(lentFolder(dataDir), name)
  const path = await realpath(hostPath)
  // it is sent then, if it is for them
  if (isRedirected(hostPath, path)) return undefined
  try {
    // with a second name it stays when its owner removes or replaces it; on another disk it can only be pointed to
    await link(path, place).catch(async () => await symlink(path, place))
    // they could change it unseen for later jobs with the same input, and keep all threads of the node waiting for it
    const info = await stat(place)
    const writableByOthers = info.mode & (info.gid === process.getgid?.() ? 0o002 : 0o022)
    if (writableByOthers !== 0 || tracePath(place).entries.some(entry => hasOtherOwner(entry.info)))
      throw new Error('another user can change it')
    // as the coordinator will
    await (await openChecked(place)).close()
  } catch {
    await removeFile(place).catch(() => undefined)
    return undefined
  }
  const changed = String((await stat(place, { bigint: true })).mtimeNs)
  return {
    remove: async () => await removeFile(place),
    give: async (client, sha256) => {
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
