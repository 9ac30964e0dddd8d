import { pipe } from 'it-pipe'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import type { SourceFile } from '../../model/block.ts'
import type { FileRef } from '../../model/files.ts'
import { fileSha256, sha256Of } from '../../fs/file-hash.ts'
import type { ApiClient } from './api-client.ts'
import { linkIntoDataDir } from './linked-input.ts'
import { openChecked } from '../../fs/read-file.ts'

export interface UploadCounter {
  readonly count: (data: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
  /** counts bytes that need no transfer */
  readonly skip: (bytes: number) => void
}

/**
 * Uploads a file unless the coordinator has its hash; hashing is cheap compared to the upload. A local coordinator
 * reads a large file in place and hashes it while the job runs, unless `needsCopy` is set.
 */
export async function uploadFile(
  client: ApiClient,
  file: SourceFile,
  signal: AbortSignal | undefined,
  counter: UploadCounter = { count: data => data, skip: () => undefined },
  { needsCopy = false } = {}
): Promise<FileRef> {
  const linked = needsCopy ? undefined : await linkIntoDataDir(client.dataDir, file)
  let isTaken = false
  try {
    const unhashed = await linked?.register(client)
    if (unhashed !== undefined) {
      isTaken = true
      counter.skip(file.size)
      return { path: file.path, ...unhashed }
    }
    // Open with the usual checks: if the coordinator has the content, its hash is as good as the file.
    const sha256 =
      file.hostPath === undefined
        ? await pipe(abortable(file.open(), signal), sha256Of)
        : await fileSha256(file.hostPath, signal, openChecked)
    const ref = { path: file.path, size: file.size, sha256 }
    const isUploaded = await client.hasContent(sha256)
    isTaken = !isUploaded && (await linked?.register(client, sha256)) !== undefined
    if (isUploaded || isTaken) {
      counter.skip(file.size)
      return ref
    }
  } finally {
    if (!isTaken) await linked?.remove()
  }
  return { path: file.path, ...(await client.upload(counter.count(file.open()), signal)) }
}

async function* abortable(data: AsyncIterable<Uint8Array>, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
  for await (const part of data) {
    signal?.throwIfAborted()
    yield part
  }
}

/** Uploads a block and its files. `register` makes it usable by tag; `'replace'` overwrites an existing tag. */
export async function uploadBlock(
  client: ApiClient,
  dir: BlockDirectory,
  register: boolean | 'replace',
  signal?: AbortSignal
): Promise<{ readonly hash: string; readonly tag: string }> {
  const { manifest, files, paramsSchema } = dir.block
  const { credentials } = dir
  for (const file of files) if (!(await client.hasContent(file.sha256))) await client.upload(dir.open(file), signal)
  return await client.post('/v1/dev/blocks', {
    manifest,
    files,
    ...(paramsSchema === undefined ? {} : { paramsSchema }),
    register: register !== false,
    replace: register === 'replace',
    ...(credentials === undefined ? {} : { credentials })
  })
}

/** Registers a block and its template. An unrelated template with the same ID is kept. */
export async function pushBlock(
  client: ApiClient,
  dir: BlockDirectory,
  register: true | 'replace'
): Promise<{ readonly hash: string; readonly tag: string; readonly isTemplateStored: boolean }> {
  const pushed = await uploadBlock(client, dir, register)
  if (dir.template === undefined || dir.isTemplateOrphaned === true) return { ...pushed, isTemplateStored: false }
  const path = `/v1/dev/blocks/${encodeURIComponent(pushed.tag)}/template`
  const { isStored } = await client.post<{ readonly isStored: boolean }>(path, dir.template)
  return { ...pushed, isTemplateStored: isStored }
}
