import { randomUUID } from 'node:crypto'
import { constants, type Dirent, mkdirSync } from 'node:fs'
import { chown, lstat, open, opendir, readdir, readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { comparePaths, pathProblem } from '../model/paths.ts'
import type { Limits, TaskIo } from '../model/task.ts'
import { isDiskLow } from '../fs/disk-reserve.ts'
import { removeDirectory } from '../fs/remove-tree.ts'
import { MIB } from '../model/units.ts'
import {
  type Failure,
  outputBytesFailure,
  outputFilesFailure,
  outputInvalidFailure,
  outputNamesFailure,
  type ExceededQuota
} from './failures.ts'

/** Allowance for directories and other entries on top of the result files. */
export const EXTRA_ENTRIES = 4096

/** A task's size-limited output directory. */
export interface ResultArea {
  /** host path */
  readonly path: string
  /** no process of a task that has ended can change it, or block a call on it */
  readonly endsWithTask: boolean
  /**
   * Returns the exceeded quota, if any. Poll it while the task runs.
   * @param isEmptied the directory itself needs no scan
   */
  fullness: (isEmptied?: boolean) => Promise<ExceededQuota | undefined>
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
 * RLIMIT_FSIZE in bytes. It exceeds the output limit, so that a truncated file is never accepted as complete when a
 * script ignores the writer's failure.
 */
export function fileSizeRlimit({ outputBytes, memoryMiB, cacheBytes = 0 }: Limits): number {
  return Math.max(MIB, outputBytes + 1, cacheBytes + MIB, Math.floor((memoryMiB * MIB) / 2))
}

/** Creates result directories under an existing parent. */
export class ResultAreas {
  readonly #dir: string
  readonly #owner: Owner
  readonly #mayChange: boolean
  /** last measured bytes, by path */
  readonly #usedBytes = new Map<string, number>()

  /** @param mayChange a task's processes can outlive it, as a container does that its engine considers dead */
  constructor(dir: string, owner: Owner, { mayChange = true } = {}) {
    this.#mayChange = mayChange
    this.#dir = dir
    this.#owner = owner
  }

  /** Total of the last measurements. */
  get bytes(): number {
    return [...this.#usedBytes.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  async acquire(size: AreaSize): Promise<ResultArea> {
    const path = join(this.#dir, randomUUID())
    mkdirSync(path, { mode: 0o755 })
    if (process.getuid?.() === 0) await chown(path, this.#owner.uid, this.#owner.gid)
    this.#usedBytes.set(path, 0)
    const onMeasured = (bytes: number): void => {
      // a scan may finish after the task
      if (this.#usedBytes.has(path)) this.#usedBytes.set(path, bytes)
    }
    const fullness: ResultArea['fullness'] = async (isEmptied = false) => {
      if (isDiskLow(path)) return 'disk'
      return isEmptied ? undefined : await measure(path, size, onMeasured)
    }
    return { path, endsWithTask: !this.#mayChange, fullness }
  }

  /** Removes the area of a task that has ended. */
  async release({ path }: ResultArea): Promise<void> {
    this.#usedBytes.delete(path)
    await removeDirectory(path, { mayChange: this.#mayChange })
  }
}

/** Measures a directory, stopping at the first exceeded limit. Reports its size if none is exceeded. */
async function measure(
  root: string,
  size: AreaSize,
  onMeasured: (bytes: number) => void
): Promise<ExceededQuota | undefined> {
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
  onMeasured(bytes)
  return undefined
}

/** Yields each entry's disk usage (0 for non-files). Names need not be valid UTF-8. */
export async function* entriesBelow(root: string): AsyncGenerator<number> {
  // share the parent prefix: full paths for one deep directory's children could take 0.5 GB
  const pending: (readonly Buffer[])[] = [[Buffer.from(root)]]
  let top: Buffer | undefined
  for (let parts = pending.pop(); parts !== undefined; parts = pending.pop()) {
    const dir = Buffer.concat(parts)
    const opened = await open(dir, DIR_OPEN_FLAGS).catch(rethrowUnmeasurable)
    if (opened === undefined) continue
    try {
      // TOCTOU: an app can swap a directory for a symlink and use its quota as an oracle for host files and their
      // sizes. So read through the descriptor, after checking that it is inside the area.
      const fdPath = HAS_PROC ? Buffer.from(`/proc/self/fd/${opened.fd}`) : dir
      const realPath = Buffer.concat([HAS_PROC ? await readlink(fdPath, 'buffer') : dir, SLASH])
      top ??= realPath
      if (!top.equals(realPath.subarray(0, top.length))) continue
      const options = { bufferSize: 256, encoding: 'buffer' as BufferEncoding }
      for await (const entry of (await opendir(fdPath, options).catch(rethrowUnmeasurable)) ?? []) {
        const name = entry.name as unknown as Buffer
        if (entry.isDirectory()) pending.push([realPath, name])
        const file = entry.isFile()
          ? await lstat(Buffer.concat([fdPath, SLASH, name])).catch(rethrowUnmeasurable)
          : undefined
        yield (file?.blocks ?? 0) * 512
      }
    } finally {
      await opened.close()
    }
  }
}

const HAS_PROC = process.platform === 'linux'
const DIR_OPEN_FLAGS = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW
const SLASH = Buffer.from('/')

/** Ignores entries removed since listing; rethrows for unreadable or too deeply nested directories. */
function rethrowUnmeasurable(error: unknown): undefined {
  if (isUnmeasurable(error)) throw error
}

export function isUnmeasurable(error: unknown): boolean {
  return ['EACCES', 'ENAMETOOLONG'].includes((error as NodeJS.ErrnoException).code ?? '')
}

const READ_BYTES = 256 * 1024
const FILE_OPEN_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

function ignoreUnreadable(error: unknown): undefined {
  if (!isUnmeasurable(error)) throw error
}

/**
 * Validates result files and passes them to the collector in path order. Opens only regular files inside the
 * directory. The container must have exited, so that nothing can change.
 * @returns the total size, or the validation failure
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
    const handle = await open(join(root, path), FILE_OPEN_FLAGS).catch(ignoreUnreadable)
    if (handle === undefined) return invalid(`the permissions of the result ${JSON.stringify(path)} forbid reading it`)
    try {
      const stat = await handle.stat()
      if (!stat.isFile()) return invalid(`the result ${JSON.stringify(path)} is not a file`)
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
  const pending = ['']
  let chars = 0
  for (let dir = pending.pop(); dir !== undefined; dir = pending.pop()) {
    for (const entry of await readdir(join(root, dir), { withFileTypes: true })) {
      const path = dir === '' ? entry.name : `${dir}/${entry.name}`
      const failure = outputNamesFailure((chars += path.length), limits)
      if (failure !== undefined) return { failure }
      // U+FFFD replaces invalid UTF-8, so the decoded name would not resolve
      const problem = path.includes('\ufffd') ? 'is not valid UTF-8' : pathProblem(path)
      const shown = (): string => JSON.stringify(path.slice(0, 200))
      if (problem !== undefined) return invalid(`the name of the result ${shown()} ${problem}`)
      if (entry.isDirectory()) pending.push(path)
      else if (entry.isFile()) paths.push(path)
      else return invalid(`the result ${shown()} is ${kindOf(entry)}; only files and directories can be results`)
      if (paths.length > limits.outputFiles || pending.length > limits.outputFiles)
        return { failure: outputFilesFailure(limits) }
    }
  }
  return { paths: paths.sort(comparePaths) }
}

const invalid = (message: string): { failure: Failure } => ({ failure: outputInvalidFailure(message) })

function kindOf(entry: Dirent): string {
  if (entry.isSymbolicLink()) return 'a symbolic link'
  if (entry.isFIFO()) return 'a pipe'
  return entry.isSocket() ? 'a socket' : 'a device'
}

async function* nothing(): AsyncGenerator<Uint8Array> {}
