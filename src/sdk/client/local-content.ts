import { constants, type FileHandle, open } from 'node:fs/promises'
import { BLOB_KEY } from '../../model/files.ts'
import { blobDirectory, largeBlobPath } from '../../util/paths.ts'
import type { ApiClient } from './api-client.ts'

/**
 * Opens content in the store of the user's local coordinator. Undefined if it is elsewhere: in a bucket, say, or in
 * another user's store.
 */
export async function openLocalContent({ dataDir }: ApiClient, sha256: string): Promise<FileHandle | undefined> {
  if (dataDir === undefined || !BLOB_KEY.test(sha256)) return undefined
  const flags = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK
  return await open(largeBlobPath(blobDirectory(dataDir), sha256), flags).catch(() => undefined)
}
