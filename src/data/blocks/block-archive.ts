import { mkdir, mkdtemp, readdir, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import { pack } from 'tar-stream'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import type { Block } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { DiskReserve, RESERVE_BYTES } from '../../fs/disk-reserve.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { tarReader } from '../../fs/tar-reader.ts'
import { BUNDLE_LIMITS } from './block-directory.ts'

/** Metadata entries added by macOS and pax archivers. */
const IGNORED = /(^|\/)(\._|\.DS_Store$|PaxHeader)/

/** Disk usage per directory, and the nesting limit. A small archive can name millions of directories. */
const [DIR_BYTES, MAX_DEPTH] = [4096, 64]
/** The worker's limit, plus app/ and its parent. */
const MAX_DIRS = BUNDLE_LIMITS.files + 2

/** Concurrent decompression bombs could fill the disk. */
const oneAtATime = createSemaphore(1)

/**
 * Unpacks a block tarball (optionally gzipped) into a temporary directory for the duration of `use`.
 * @param signal aborts when the sender disconnects; unpacking can take minutes and blocks other uploads
 * @throws NS_E_BLOCK_INVALID if it is not a tar, NS_E_PATH_UNSAFE, NS_E_TOO_LARGE, NS_E_DISK
 */
export async function withBlockArchive<T>(
  archive: Uint8Array,
  use: (dir: string) => Promise<T>,
  signal?: AbortSignal
): Promise<T> {
  return await oneAtATime(async () => {
    signal?.throwIfAborted()
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-block-'))
    try {
      await unpack(archive, dir, signal)
      return await use(await findBlockRoot(dir))
    } finally {
      await removeDirectory(dir)
    }
  })
}

/** Guards against decompression bombs. */
async function* bounded(data: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let size = 0
  for await (const part of data) {
    size += part.length
    // doubled to allow for tar headers
    if (size > 2 * BUNDLE_LIMITS.bytes) throw tooLarge()
    yield part
  }
}

function tooLarge(): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', 'the block has too many files or directories, or too large or deep ones')
}

async function unpack(archive: Uint8Array, dir: string, signal?: AbortSignal): Promise<void> {
  const isGzip = archive[0] === 0x1f && archive[1] === 0x8b
  const entries = tarReader()
  const reserve = new DiskReserve(dir, RESERVE_BYTES / 4)
  let [files, bytes] = [0, 0]
  const dirs = new Set<string>()
  const data = Readable.from([archive])
  const feeding = isGzip ? pipeline(data, createGunzip(), bounded, entries) : pipeline(data, entries)
  feeding.catch(() => undefined)
  try {
    for await (const entry of entries) {
      signal?.throwIfAborted()
      const path = entry.header.name.replace(/^(\.\/)+/, '').replace(/(?<!\/)\/+$/, '')
      if (entry.header.type === 'file' && path !== '' && !IGNORED.test(path)) {
        const { size = 0 } = entry.header
        const depth = path.split('/').length
        bytes += size
        if (++files > BUNDLE_LIMITS.files || bytes > BUNDLE_LIMITS.bytes || depth > MAX_DEPTH) throw tooLarge()
        await reserve.admit(size + depth * DIR_BYTES)
        const target = join(dir, checkRelativePath(path))
        for (let at = dirname(path); at !== '.' && !dirs.has(at); at = dirname(at)) dirs.add(at)
        if (dirs.size > MAX_DIRS) throw tooLarge()
        await mkdir(dirname(target), { recursive: true })
        // pipeline() would miss an already destroyed entry and leak the file descriptor
        await writeFile(target, entry as AsyncIterable<Uint8Array>, { flag: 'wx' })
      } else entry.resume()
    }
    await feeding
  } catch (thrown) {
    // a destroyed entry does not carry the cause
    const isBroken = (thrown as NodeJS.ErrnoException).code === 'STREAM_DESTROYED'
    const error = isBroken ? await feeding.then(() => thrown).catch((why: unknown) => why) : thrown
    if (error instanceof NightshiftError) throw error
    throw new NightshiftError('NS_E_BLOCK_INVALID', `the data is not a block tarball: ${errorMessage(error)}`, {
      remedy: 'send the directory with manifest.json and app/ as a tar, in base64',
      cause: error
    })
  }
}

/** The archive may or may not have a top-level directory. */
async function findBlockRoot(dir: string): Promise<string> {
  const [only, ...others] = await readdir(dir, { withFileTypes: true })
  return only?.isDirectory() === true && others.length === 0 && only.name !== 'app' ? join(dir, only.name) : dir
}

/** Streams a block as a tar. Starts lazily, since an error without a reader would crash the process. */
export async function* blockArchive(
  { manifest, files, paramsSchema }: Block,
  open: (file: FileRef) => AsyncIterable<Uint8Array>
): AsyncIterable<Uint8Array> {
  const tar = pack()
  const json = (name: string, value: object): void => {
    tar.entry({ name }, `${JSON.stringify(value, null, 2)}\n`)
  }
  const packing = (async () => {
    json('manifest.json', manifest)
    if (paramsSchema !== undefined) json('schema.json', paramsSchema)
    for (const file of files) await pipeline(open(file), tar.entry({ name: `app/${file.path}`, size: file.size }))
    tar.finalize()
  })()
  packing.catch((error: unknown) => tar.destroy(error as Error))
  yield* tar as AsyncIterable<Uint8Array>
}
