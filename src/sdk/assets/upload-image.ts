// Uploads an image's archive in pieces, so that it resumes and leaves out the layers that the coordinator has.
import { createWriteStream } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { ImageView } from '../../api/routes/images.ts'
import type { ImageImport } from '../../coordinator/access/assets.ts'
import { openChecked } from '../../fs/read-file.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { PIECE_BYTES } from '../../model/asset.ts'
import type { HashedFile } from '../../storage/pieces/local-files.ts'
import { hashPieces, readFully } from '../../storage/pieces/piece-hashes.ts'
import { cacheDirectory } from '../../util/paths.ts'
import type { ApiClient } from '../client/api-client.ts'
import type { Frontend } from '../frontend.ts'
import { uploadTree } from './upload-tree.ts'

const TAR_BLOCK = 512
/** An archive has a few entries for each layer. */
const MAX_ENTRIES = 4096

interface ImageUpload extends Pick<ImageImport, 'name' | 'models'> {
  readonly frontend: Frontend
  readonly signal: AbortSignal
}

export async function uploadArchive(client: ApiClient, hostPath: string, upload: ImageUpload): Promise<ImageView> {
  const { frontend, signal, name, models } = upload
  await using file = await openChecked(hostPath)
  const { size } = await file.stat()
  const cuts = await cutsOf(file, size)
  const segments = await frontend.transfer(`reading the image ${name}`, size, async counter => {
    const onBytes = counter.skip
    return await Array.fromAsync(cuts.slice(1), async (end, index): Promise<HashedFile> => {
      const start = cuts[index] ?? 0
      const pieces = await hashPieces(file, end - start, { start, signal, onBytes })
      return { path: String(index).padStart(5, '0'), size: end - start, pieces, hostPath, start }
    })
  })
  const version = await uploadTree(client, segments, { frontend, signal, what: `the image ${name}` })
  return await importImage(client.within(signal), { name, models, from: { upload: version } })
}

/** For an archive that has no file yet. */
export async function uploadStreamedArchive(
  client: ApiClient,
  archive: AsyncIterable<Uint8Array>,
  upload: ImageUpload
): Promise<ImageView> {
  const dir = await createScratchDirectory(join(cacheDirectory(), 'uploads'))
  try {
    await pipeline(archive, createWriteStream(join(dir, 'image.tar')), { signal: upload.signal })
    return await uploadArchive(client, join(dir, 'image.tar'), upload)
  } finally {
    await removeTree(dir)
  }
}

export async function importImage(client: ApiClient, request: ImageImport): Promise<ImageView> {
  return await client.post('/v1/dev/images/import', request)
}

/**
 * Offsets from 0 to `size`, at which each large entry of a tar begins and ends, so that its pieces are those of its
 * layer. The segments always add up to the file: a header that is misread only costs some deduplication.
 */
async function cutsOf(file: FileHandle, size: number): Promise<readonly number[]> {
  const cuts = new Set([0])
  let position = 0
  for (let entries = 0; entries < MAX_ENTRIES; entries++) {
    const header = await readFully(file, Buffer.alloc(TAR_BLOCK), position)
    const length = Number.parseInt(header.toString('latin1', 124, 136), 8)
    const start = position + TAR_BLOCK
    if (!(length >= 0) || start + length > size) break
    if (length > PIECE_BYTES) cuts.add(start).add(start + length)
    position = start + Math.ceil(length / TAR_BLOCK) * TAR_BLOCK
  }
  return size === 0 ? [0, 0] : [...cuts.add(size)]
}
