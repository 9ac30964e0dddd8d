import { constants, type FileHandle, open } from 'node:fs/promises'
import { readInTurns } from '../../fs/file-hash.ts'
import type { BlobRef } from '../../model/services.ts'
import { blobDirectory, largeBlobPath } from '../../util/paths.ts'
import type { ApiClient } from './api-client.ts'

/** Below this, the request for the last byte costs more than reading the others saves. */
const MIN_BYTES = 1024 ** 2

/**
 * As `ApiClient.download`, but reads the store of the user's local coordinator where it has the content. The caller
 * checks the hash, and is done with each part before it asks for the next.
 */
export async function downloadOrRead(
  client: ApiClient,
  file: BlobRef,
  start: number,
  signal?: AbortSignal
): Promise<AsyncIterable<Uint8Array>> {
  const { dataDir } = client
  if (dataDir === undefined || file.size - start < MIN_BYTES || !/^[\da-f]{64}$/.test(file.sha256))
    return await client.download(file, start, signal)
  const path = largeBlobPath(blobDirectory(dataDir), file.sha256)
  return (async function* () {
    await using stored = await openStored(path)
    let position = start
    for await (const part of stored === undefined ? [] : readInTurns(stored, { start, end: file.size - 1 })) {
      signal?.throwIfAborted()
      position += part.length
      yield part
    }
    // At least the last byte is requested, because a job expires only once the coordinator has sent its output.
    yield* await client.download(file, position, signal)
  })()
}

/** Undefined for content in a bucket, say, or in another user's store. */
async function openStored(path: string): Promise<FileHandle | undefined> {
  return await open(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK).catch(() => undefined)
}
