import { randomUUID } from 'node:crypto'
import { constants } from 'node:fs'
import { chown, lstat, mkdir, open, opendir, readdir, readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { comparePaths, pathProblem } from '../model/paths.ts'
import type { Limits, TaskIo } from '../model/task.ts'
import { isDiskLow } from '../fs/disk-reserve.ts'
import { removeFolder } from '../fs/remove-tree.ts'
import {
  type Failure,
  outputBytesFailure,
  outputFilesFailure,
  outputInvalidFailure,
  outputNamesFailure,
  type Full
} from './failures.ts'

const MIB = 1024 * 1024

/** Folders and whatever else an app may make beside its result files. */
export const EXTRA_ENTRIES = 4096

/** The folder to which a task writes its results. Its size is limited. */
export interface ResultArea {
  /** folder of the host */
  readonly path: string
  /** The limit that is reached, if one is. To be called again and again while the task runs. */
  fullness: () => Promise<Full | undefined>
}

interface AreaSize {
  readonly bytes: number
  readonly files: number
}

/** User and group of the files that a task writes. */
export interface Owner {
  readonly uid: number
  readonly gid: number
}

/**
 * The size at which the kernel cuts off each file of a task, bytes. It is more than its results may have: else a file
 * that was cut off would pass for a whole one, where a script goes on after the program that wrote it.
 */
export function largestFile({ outputBytes, memoryMiB, cacheBytes = 0 }: Limits): number {
  return Math.max(MIB, outputBytes + 1, cacheBytes + MIB, Math.floor((memoryMiB * MIB) / 2))
}

/** Makes folders for results below one that is there. */
export class ResultAreas {
  readonly #dir: string
  readonly #owner: Owner
  /** by path: the bytes that the last look found */
  readonly #taken = new Map<string, number>()

  constructor(dir: string, owner: Owner) {
    this.#dir = dir
    this.#owner = owner
  }

  /** Room that all areas took when they were last looked at, bytes. */
  get bytes(): number {
    return [...this.#taken.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  async acquire(size: AreaSize): Promise<ResultArea> {
    const path = join(this.#dir, randomUUID())
    await mkdir(path, { mode: 0o755 })
    if (process.getuid?.() === 0) await chown(path, this.#owner.uid, this.#owner.gid)
    this.#taken.set(path, 0)
    const note = (bytes: number): void => {
      // a look may end after the task
      if (this.#taken.has(path)) this.#taken.set(path, bytes)
    }
    return { path, fullness: async () => await measure(path, size, note) }
  }

  /** Removes the area of a task that has ended. */
  async release({ path }: ResultArea): Promise<void> {
    this.#taken.delete(path)
    // an engine may take a container for ended that runs on, and not all are in reach of the node
    await removeFolder(path, { mayChange: true })
  }
}

/**
 * Measures a folder, and stops as soon as a limit is reached.
 * @param note told its bytes where none is
 */
async function measure(root: string, size: AreaSize, note: (bytes: number) => void): Promise<Full | undefined> {
  if (await isDiskLow(root)) return 'disk'
  let files = 0
  let bytes = 0
  try {
    for await (const entryBytes of entriesBelow(root)) {
      if (++files > size.files + EXTRA_ENTRIES) return 'files'
      if ((bytes += entryBytes) > size.bytes) return 'bytes'
    }
  } catch (error) {
    if (isUnmeasurable(error)) return 'hidden'
    throw error
  }
  note(bytes)
  return undefined
}

/** The room that each entry takes as a file. Names need not be text. */
export async function* entriesBelow(root: string): AsyncGenerator<number> {
  // in parts: whole paths of all that wait in one deep folder would take half a gigabyte
  const folders: (readonly Buffer[])[] = [[Buffer.from(root)]]
  let top: Buffer | undefined
  for (let parts = folders.pop(); parts !== undefined; parts = folders.pop()) {
    const folder = Buffer.concat(parts)
    const opened = await open(folder, FOLDER_ITSELF).catch(unlessHidden)
    if (opened === undefined) continue
    try {
      // An app can swap any folder for a link at any moment, and would learn by its limits which files this machine has
      // and how large they are. So only what is open counts, and only if that is in the area.
      const here = HAS_PROC ? Buffer.from(`/proc/self/fd/${opened.fd}`) : folder
      const place = Buffer.concat([HAS_PROC ? await readlink(here, 'buffer') : folder, SLASH])
      top ??= place
      if (!top.equals(place.subarray(0, top.length))) continue
      const options = { bufferSize: 256, encoding: 'buffer' as BufferEncoding }
      for await (const entry of (await opendir(here, options).catch(unlessHidden)) ?? []) {
        const name = entry.name as unknown as Buffer
        if (entry.isDirectory()) folders.push([place, name])
        const file = entry.isFile() ? await lstat(Buffer.concat([here, SLASH, name])).catch(unlessHidden) : undefined
        yield (file?.blocks ?? 0) * 512
      }
    } finally {
      await opened.close()
    }
  }
}

const HAS_PROC = process.platform === 'linux'
const FOLDER_ITSELF = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW
const SLASH = Buffer.from('/')

/** Something was removed after it was listed, unless the app has closed a folder, or made it deeper than any path. */
function unlessHidden(error: unknown): undefined {
  if (isUnmeasurable(error)) throw error
}

export function isUnmeasurable(error: unknown): boolean {
  return ['EACCES', 'ENAMETOOLONG'].includes((error as NodeJS.ErrnoException).code ?? '')
}

const READ_BYTES = 256 * 1024
const FILE_ITSELF = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

function unlessClosed(error: unknown): undefined {
  if (!isUnmeasurable(error)) throw error
}

/**
 * Checks the files in a results folder and passes them to the collector, in path order. Only plain files inside the
 * folder are opened. The container must have ended, so that nothing changes any more.
 *
 * @returns the number of bytes, or what is wrong with the results
 */
export async function collectResults(
  root: string,
  limits: Limits,
  collect: TaskIo['collect'],
  signal: AbortSignal
): Promise<{ failure: Failure } | { bytes: number }> {
  const listed = await list(root, limits)
  if ('failure' in listed) return listed
  let bytes = 0
  for (const path of listed.paths) {
    signal.throwIfAborted()
    const handle = await open(join(root, path), FILE_ITSELF).catch(unlessClosed)
    if (handle === undefined)
      return { failure: outputInvalidFailure(`the rights of the result ${JSON.stringify(path)} forbid reading it`) }
    try {
      const stat = await handle.stat()
      if (!stat.isFile()) return { failure: outputInvalidFailure(`the result ${JSON.stringify(path)} is not a file`) }
      bytes += stat.size
      if (bytes > limits.outputBytes) return { failure: outputBytesFailure(limits) }
      await collect({
        path,
        size: stat.size,
        data:
          stat.size === 0
            ? nothing()
            : handle.createReadStream({ highWaterMark: READ_BYTES, autoClose: false, end: stat.size - 1 })
      })
    } finally {
      await handle.close()
    }
  }
  return { bytes }
}

async function list(root: string, limits: Limits): Promise<{ failure: Failure } | { paths: readonly string[] }> {
  const paths: string[] = []
  const folders = ['']
  let chars = 0
  for (let folder = folders.pop(); folder !== undefined; folder = folders.pop()) {
    for (const entry of await readdir(join(root, folder), { withFileTypes: true })) {
      const path = folder === '' ? entry.name : `${folder}/${entry.name}`
      const failure = outputNamesFailure((chars += path.length), limits)
      if (failure !== undefined) return { failure }
      // this character stands for bytes that are no text, and no file would be found by it
      const problem = path.includes('\ufffd') ? 'is no text' : pathProblem(path)
      if (problem !== undefined)
        return {
          failure: outputInvalidFailure(`the name of the result ${JSON.stringify(path.slice(0, 200))} ${problem}`)
        }
      if (entry.isDirectory()) folders.push(path)
      else if (entry.isFile()) paths.push(path)
      else
        return {
          failure: outputInvalidFailure(
            `the result ${JSON.stringify(path.slice(0, 200))} is ${kindOf(entry)}; ` +
              'only files and folders can be results'
          )
        }
      if (paths.length > limits.outputFiles || folders.length > limits.outputFiles)
        return { failure: outputFilesFailure(limits) }
    }
  }
  return { paths: paths.sort(comparePaths) }
}

function kindOf(entry: { isSymbolicLink: () => boolean; isFIFO: () => boolean; isSocket: () => boolean }): string {
  if (entry.isSymbolicLink()) return 'a symbolic link'
  if (entry.isFIFO()) return 'a pipe'
  return entry.isSocket() ? 'a socket' : 'a device'
}

async function* nothing(): AsyncGenerator<Uint8Array> {}
