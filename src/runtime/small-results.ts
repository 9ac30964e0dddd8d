import { closeSync, constants, fstatSync, opendirSync, openSync, readSync, unlinkSync } from 'node:fs'
import { open, readdir, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { comparePaths, pathProblem } from '../model/paths.ts'
import type { Limits, TaskIo } from '../model/task.ts'
import { streamOf } from '../util/byte-queue.ts'

export const MAX_SMALL_BYTES = 64 * 1024
const MAX_SMALL_FILES = 16

export interface SmallResult {
  readonly path: string
  readonly content: Uint8Array
}

export interface FileCalls {
  readonly list: (dir: string) => Promise<string[]> | string[]
  /** undefined for anything but a regular file of at most this size */
  readonly read: (path: string, maxBytes: number) => Promise<Uint8Array | undefined> | Uint8Array | undefined
  readonly remove: (path: string) => Promise<void> | void
}

/** For an app that is trusted or has ended. A trip through the thread pool costs more than the call. */
export const SYNC_CALLS: FileCalls = { list: listSomeSync, read: readSmallSync, remove: unlinkSync }
/** A hostile app can stall a call on its directories, which must not stall the node. */
export const ASYNC_CALLS: FileCalls = { list: async dir => await readdir(dir), read: readSmall, remove: unlink }

/**
 * Reads and deletes the results if they are a few small, valid files without subdirectories, which the running app
 * could swap for links. Otherwise it changes nothing and returns undefined, so that the general collector reports any
 * error.
 */
export async function takeSmallResults(
  dir: string,
  limits: Limits,
  calls: FileCalls
): Promise<readonly SmallResult[] | undefined> {
  const paths = await calls.list(dir)
  if (paths.length > Math.min(MAX_SMALL_FILES, limits.outputFiles)) return undefined
  const files: SmallResult[] = []
  let bytesLeft = Math.min(MAX_SMALL_BYTES, limits.outputBytes)
  for (const path of paths.sort(comparePaths)) {
    if (path.includes('\ufffd') || pathProblem(path) !== undefined) return undefined
    const content = await calls.read(join(dir, path), bytesLeft)
    if (content === undefined) return undefined
    bytesLeft -= content.length
    files.push({ path, content })
  }
  for (const path of paths) await calls.remove(join(dir, path))
  return files
}

export async function collectSmallResults(
  files: readonly SmallResult[],
  collect: TaskIo['collect']
): Promise<{ bytes: number }> {
  let bytes = 0
  for (const { path, content } of files) {
    await collect({ path, size: content.length, data: streamOf(content) })
    bytes += content.length
  }
  return { bytes }
}

/** Stops once there are too many. */
function listSomeSync(dir: string): string[] {
  using opened = opendirSync(dir)
  const names: string[] = []
  for (let entry = opened.readSync(); entry !== null && names.length <= MAX_SMALL_FILES; entry = opened.readSync())
    names.push(entry.name)
  return names
}

const OPEN_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

function readSmallSync(path: string, maxBytes: number): Uint8Array | undefined {
  let fd: number | undefined
  try {
    fd = openSync(path, OPEN_FLAGS)
    const stats = fstatSync(fd)
    if (!stats.isFile() || stats.size > maxBytes) return undefined
    const content = Buffer.alloc(stats.size)
    return readSync(fd, content) === stats.size ? content : undefined
  } catch {
    return undefined
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}

async function readSmall(path: string, maxBytes: number): Promise<Uint8Array | undefined> {
  try {
    await using file = await open(path, OPEN_FLAGS)
    const stats = await file.stat()
    if (!stats.isFile() || stats.size > maxBytes) return undefined
    const { bytesRead, buffer } = await file.read(Buffer.alloc(stats.size))
    return bytesRead === stats.size ? buffer : undefined
  } catch {
    return undefined
  }
}
