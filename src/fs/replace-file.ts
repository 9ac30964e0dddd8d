import { randomUUID } from 'node:crypto'
import { constants, createWriteStream, type Stats } from 'node:fs'
import { type FileHandle, link, lstat, open, readdir, rename, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { removeFile } from './remove-tree.ts'
import { makeDirectory, resolveOutput } from './ownership.ts'
import { SHELL_DESCRIPTOR } from './read-file.ts'
import { isOfDeadProcess, PROCESS_PREFIX } from './scratch-directory.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { syncPaths } from './sync.ts'

const DEVICE = /^\/dev\/(pts\/)?[^/]+$/

/**
 * Replaces a file atomically. The new content is durable when this resolves.
 * @param mode permissions; owner-only by default
 */
export async function replaceFile(
  path: string,
  data: string | Uint8Array | AsyncIterable<Uint8Array>,
  { mode = 0o600 }: { readonly mode?: number } = {}
): Promise<void> {
  const tempPath = `${path}.new`
  const file = await openNew(tempPath, mode)
  try {
    await writeFile(file, data)
    await file.sync()
  } finally {
    await file.close()
  }
  await moveFile(tempPath, path)
}

/** Unlinks the path and creates it exclusively, so that a planted symlink cannot redirect the write. */
export async function openNew(path: string, mode?: number): Promise<FileHandle> {
  const given = mode ?? replacementMode(await lstat(path).catch(() => undefined))
  await removeFile(path)
  return await open(path, 'wx', given)
}

/** The mode for a replacement file: a private file stays private. */
export function replacementMode(existing: Stats | undefined): number {
  return existing?.isFile() === true ? (existing.mode & 0o066) | 0o600 : 0o666
}

/**
 * Creates a file and its parent directories without following another user's symlink.
 * @throws EEXIST, and as `checkOwner`
 */
export async function addFile(path: string, data: string | Uint8Array): Promise<void> {
  await makeDirectory(dirname(path))
  await writeFile(path, data, { flag: 'wx' })
}

/** Streams to a temporary file and renames it when complete, or into a FIFO that this user owns. */
async function saveStream(path: string, data: AsyncIterable<Uint8Array>, modeMask: number): Promise<void> {
  const existing = await lstat(path).catch(() => undefined)
  if (existing?.isFIFO() === true && existing.uid === process.getuid?.()) return await writeToFifo(path, data)
  // not named after the file, where it could be another one of the user's
  const part = join(dirname(path), `.nightshift-${PROCESS_PREFIX}${randomUUID()}.part`)
  await removeAbandonedParts(dirname(path))
  try {
    await pipeline(data, (await openNew(part, replacementMode(existing) & modeMask)).createWriteStream())
    await syncPaths([part])
    await rename(part, path)
    await syncPaths([dirname(path)])
  } catch (error) {
    await removeFile(part)
    throw error
  }
}

/** A program may save thousands of files in one directory, so each is listed once. */
const sweptDirs = new BoundedMap<string, true>(1000)

/** Removes what killed processes have left of their downloads. */
async function removeAbandonedParts(dir: string): Promise<void> {
  if (sweptDirs.has(dir)) return
  sweptDirs.set(dir, true)
  for (const name of await readdir(dir).catch(() => [])) {
    const owner = /^\.nightshift-(.+)[\da-f-]{36}\.part$/.exec(name)?.[1]
    // it may be another user's
    if (owner !== undefined && isOfDeadProcess(owner)) await removeFile(join(dir, name)).catch(() => undefined)
  }
}

async function writeToFifo(path: string, data: AsyncIterable<Uint8Array>): Promise<void> {
  const pipe = await open(path, constants.O_WRONLY | constants.O_NOFOLLOW)
  const info = await pipe.stat()
  if (info.isFIFO() && info.uid === process.getuid?.()) return await pipeline(data, pipe.createWriteStream())
  await pipe.close()
  throw new NightshiftError('NS_E_PATH_UNSAFE', 'the named pipe was swapped for something else')
}

/**
 * `saveStream` for a user-supplied path. A symlink there may be untrusted, so it is replaced, not followed.
 * @param read called once the file is open, since an unread response would keep the process alive
 * @param modeMask permission mask
 * @throws NS_E_PATH_UNSAFE if another user has redirected the path, or NS_E_OUTPUT_UNWRITABLE
 */
export async function saveToUserPath(
  path: string,
  read: () => Promise<AsyncIterable<Uint8Array>>,
  modeMask = 0o666
): Promise<void> {
  const data = (async function* () {
    yield* await read()
  })()
  try {
    if (SHELL_DESCRIPTOR.test(path) || DEVICE.test(resolve(path)))
      await pipeline(data, createWriteStream(resolve(path)))
    else await saveStream(resolveOutput(path), data, modeMask)
  } catch (cause) {
    const { path: file, syscall } = cause as NodeJS.ErrnoException
    // Pass on errors from the data source.
    if (file === undefined && syscall !== 'write') throw cause
    throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `cannot write ${path}: ${errorMessage(cause)}`, {
      remedy: 'choose a file in an existing, writable directory with free space',
      cause
    })
  }
}

/** Renames a file or directory durably. Its content must already be flushed. */
export async function moveFile(from: string, to: string): Promise<void> {
  await rename(from, to)
  await fsyncDirectory(dirname(to))
}

/**
 * `moveFile` across directories, for a uniquely named file. Uses a hard link because Linux serializes cross-directory
 * renames per file system, and a multithreaded app can starve that lock indefinitely.
 */
export async function moveByHardLink(from: string, to: string): Promise<void> {
  try {
    await link(from, to)
  } catch (error) {
    // Some file systems have no hard links.
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') return await moveFile(from, to)
    const tempPath = join(dirname(to), basename(from))
    await link(from, tempPath)
    await rename(tempPath, to)
  }
  await fsyncDirectory(dirname(to))
  await removeFile(from)
}

/** Fsyncs a directory, making creations and renames in it durable. */
export async function fsyncDirectory(path: string): Promise<void> {
  const dir = await open(path, 'r')
  await dir.sync().finally(async () => await dir.close())
}
