import { pipe } from 'it-pipe'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import type { SourceFile } from '../../model/block.ts'
import { asNightshiftError } from '../../model/errors.ts'
import { type FileRef, totalSize } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobRef } from '../../model/services.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { isSmall, uploadBatch } from './small-content.ts'
import { fileSha256, sha256Of } from '../../fs/file-hash.ts'
import type { ApiClient } from './api-client.ts'
import { linkIntoDataDir } from './linked-input.ts'
import { checkedFileHead, openChecked } from '../../fs/read-file.ts'

export interface UploadCounter {
  readonly count: (data: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
  /** counts bytes that need no transfer */
  readonly skip: (bytes: number) => void
}

/** A member has eight requests at a time. */
const CONCURRENCY = 6

/** Uploads the files that the coordinator lacks. */
export async function uploadFiles(
  client: ApiClient,
  files: readonly SourceFile[],
  signal = new AbortController().signal,
  counter: UploadCounter = { count: data => data, skip: () => undefined },
  options: { readonly needsCopy?: boolean | undefined } = {}
): Promise<FileRef[]> {
  const refs = new Map<SourceFile, BlobRef | undefined>()
  const small = files.filter(isSmall)
  for (let first = 0; first < small.length; first += LIMITS.batchedFiles) {
    const batch = small.slice(first, first + LIMITS.batchedFiles)
    const stored = await uploadBatch(client.within(signal), await Promise.all(batch.map(readSmallFile)))
    for (const [index, file] of batch.entries()) refs.set(file, stored[index])
    counter.skip(totalSize(batch))
  }
  return await inParallel(files, CONCURRENCY, signal, async (file, stop) => {
    const ref = refs.get(file)
    return ref === undefined ? await uploadFile(client, file, stop, counter, options) : { path: file.path, ...ref }
  })
}

async function readSmallFile({ hostPath, size, open }: SourceFile): Promise<Buffer> {
  try {
    return hostPath === undefined ? Buffer.concat(await Array.fromAsync(open())) : checkedFileHead(hostPath, size)
  } catch (error) {
    throw asNightshiftError(error, 'NS_E_INPUT_UNREADABLE')
  }
}

/**
 * Uploads a file unless the coordinator has its hash; hashing is cheap compared to the upload. A local coordinator
 * reads a large file in place and hashes it while the job runs, unless `needsCopy` is set.
 */
async function uploadFile(
  client: ApiClient,
  file: SourceFile,
  signal: AbortSignal,
  counter: UploadCounter,
  { needsCopy = false }: { readonly needsCopy?: boolean | undefined }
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
  await uploadFiles(
    client,
    files.filter(isSmall).map(file => ({ ...file, open: () => dir.open(file) })),
    signal
  )
  for (const file of files)
    if (!isSmall(file) && !(await client.hasContent(file.sha256))) await client.upload(dir.open(file), signal)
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
