import { randomUUID } from 'node:crypto'
import { chmodSync, constants, mkdirSync, writeFileSync } from 'node:fs'
import { chmod, copyFile, link, mkdir, rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { countImpliedDirs, totalSize } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import { pathProblem } from '../model/paths.ts'
import { type InputFile, readContent, type Task, type Variables, type WritableArea } from '../model/task.ts'
import { isDiskLow, RESERVE_BYTES } from '../fs/disk-reserve.ts'
import { removeDirectory } from '../fs/remove-tree.ts'
import { diskFull, TaskFailure } from './failures.ts'
import type { ResultArea, ResultAreas } from './result-area.ts'
import { APP_DIR, CHECKPOINT_DIR, SHARED_CACHE_DIR, taskLayout, USER_CACHE_DIR } from './task-layout.ts'
import { fileBytes } from '../fs/read-file.ts'
import { ASSETS_DIR } from '../model/asset.ts'
import { AssetDirs } from './asset-dirs.ts'
import { SMALL_BLOB_BYTES } from '../model/services.ts'

/** A host directory and its path in the sandbox. */
export interface Mount {
  readonly host: string
  readonly target: string
  readonly writable: boolean
}

/** A task's host directories and their mounts. */
export interface TaskDirs {
  /** the parent of the task's inputs, for other files that last as long as they do. Their names begin with a dot */
  readonly dir: string
  readonly area: ResultArea
  readonly mounts: readonly Mount[]
  readonly env: Readonly<Record<string, string>>
  remove: () => Promise<void>
}

interface DirServices {
  /** parent of all tasks' input directories */
  readonly inputs: string
  readonly apps: AppDirCache
  readonly areas: ResultAreas
  /** copy inputs if the task could modify them, since writing to a hard link would corrupt the store */
  readonly copies?: boolean
  /** maps a user cache's path to one that the sandbox user can traverse */
  readonly cachePath?: (path: string) => string
  /** the variables of a container's image */
  readonly imageEnv?: Variables | undefined
}

/** Creates a task's directories: read-only app, input and extra files, and a writable output. */
export async function createTaskDirs(
  task: Task,
  { inputs, apps, areas, copies, cachePath = path => path, imageEnv }: DirServices,
  signal: AbortSignal
): Promise<TaskDirs> {
  const dir = join(inputs, randomUUID())
  const undo: (() => Promise<void>)[] = [async () => await removeDirectory(dir)]
  const remove = async (): Promise<void> => {
    const results = await Promise.allSettled(undo.splice(0).map(async step => await step()))
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }
  try {
    const app = await apps.acquire(task.bundleKey, task.bundle)
    undo.push(async () => await apps.release(task.bundleKey))
    const area = await areas.acquire({ bytes: task.limits.outputBytes, files: task.limits.outputFiles })
    undo.push(async () => await areas.release(area))
    makeTraversableDir(inputs)
    makeTraversableDir(dir)
    const options = { share: copies !== true, signal }
    await placeFiles(join(dir, 'input'), task.input.files, options)
    const assets = task.assets && (await apps.assets.acquire(task.assets, copies !== true))
    if (assets !== undefined) undo.push(assets.release)
    const { inputDir, outputDir, extraDirs, env } = taskLayout(task, imageEnv)
    for (const { name, files } of extraDirs) await placeFiles(join(dir, name), files, options)
    const cache = await task.userCache?.acquire()
    if (cache !== undefined) undo.push(cache.release)
    const checkpoint = await task.checkpointDir?.(async bytes => await createCheckpointArea(areas, bytes))
    const detach = await task.attach?.({
      input: join(dir, 'input'),
      output: area.path,
      extra: name => join(dir, name),
      addInput: async file => await placeFile(join(dir, 'input', file.path), file, options.share)
    })
    const fullness: ResultArea['fullness'] = async isEmptied => {
      const exceeded = (await area.fullness(isEmptied)) ?? (await cache?.overflow())
      return exceeded ?? ((await checkpoint?.isFull()) === true ? 'checkpoint' : undefined)
    }
    return {
      dir,
      area: { ...area, fullness },
      mounts: [
        { host: app, target: APP_DIR, writable: false },
        { host: join(dir, 'input'), target: inputDir, writable: false },
        { host: area.path, target: outputDir, writable: true },
        ...(cache === undefined ? [] : [{ host: cachePath(cache.path), target: USER_CACHE_DIR, writable: true }]),
        ...(checkpoint === undefined ? [] : [{ host: checkpoint.path, target: CHECKPOINT_DIR, writable: true }]),
        ...(assets === undefined ? [] : [{ host: assets.path, target: ASSETS_DIR, writable: false }]),
        ...extraDirs.map(({ name, target }) => ({ host: join(dir, name), target, writable: false }))
      ],
      env: { USER_CACHE_DIR, SHARED_CACHE_DIR, ...env },
      remove: detach === undefined ? remove : async () => await detach().finally(remove)
    }
  } catch (error) {
    await remove()
    throw error
  }
}

async function createCheckpointArea(areas: ResultAreas, bytes: number): Promise<WritableArea> {
  const area = await areas.acquire({ bytes, files: LIMITS.checkpointFiles })
  return {
    path: area.path,
    // a full disk is the node's fault, and the task's result area reports it
    isFull: async () => ((await area.fullness()) ?? 'disk') !== 'disk',
    remove: async () => await areas.release(area)
  }
}

/** Creates a directory that other users can traverse but not list, regardless of umask. */
export function makeTraversableDir(path: string): void {
  mkdirSync(path, { recursive: true })
  chmodSync(path, 0o711)
}

/** Limits of the app directory cache. */
const MAX_APPS = 32
const MAX_APP_BYTES = 1024 ** 3

/**
 * Writes files under a directory, world-readable and executable.
 * @param share hard-link stored files instead of copying them
 * @returns the number of files and directories created
 * @throws NS_E_PATH_UNSAFE on path traversal, NS_E_TOO_LARGE for too many directories
 */
async function placeFiles(
  dir: string,
  files: readonly InputFile[],
  options: { share: boolean; linkMode?: number; signal?: AbortSignal }
): Promise<number> {
  // too many directories would cost memory, and hours outside the task's time limit to create and remove
  const dirs = countImpliedDirs(files.map(({ path }) => path))
  if (dirs > LIMITS.directories)
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `its files are in ${dirs} directories, ${LIMITS.directories} are allowed`
    )
  mkdirSync(dir, { recursive: true, mode: 0o755 })
  chmodSync(dir, 0o755)
  const made = new Set([dir])
  for (const file of files) {
    options.signal?.throwIfAborted()
    const problem = pathProblem(file.path)
    if (problem !== undefined)
      throw new NightshiftError(
        'NS_E_PATH_UNSAFE',
        `the input path ${JSON.stringify(file.path.slice(0, 200))} ${problem}`
      )
    const path = join(dir, file.path)
    const folder = dirname(path)
    await makeReadable(folder, made)
    await placeFile(path, file, options.share, options.linkMode)
  }
  return files.length + made.size
}

/** Like `mkdir -p` up to an ancestor in `made`, but readable by containers regardless of umask. */
async function makeReadable(dir: string, made: Set<string>): Promise<void> {
  if (made.has(dir)) return
  await makeReadable(dirname(dir), made)
  // a few paths can imply millions of directories
  await withinDisk(dir, DIR_BYTES, async () => await mkdir(dir))
  await chmod(dir, 0o755)
  made.add(dir)
}

async function placeFile(path: string, file: InputFile, share: boolean, linkMode = 0o444): Promise<void> {
  const content = await readContent(file)
  if (content instanceof Uint8Array || content.isUserPath === true) {
    const data = content instanceof Uint8Array ? content : fileBytes(content.hostPath, { highWaterMark: 1024 ** 2 })
    await withinDisk(path, file.size, async () => {
      // a trip to the thread pool costs more than so small a write
      if (data instanceof Uint8Array && data.length <= SMALL_BLOB_BYTES) writeFileSync(path, data, { flag: 'wx' })
      else await writeFile(path, data, { flag: 'wx' })
    })
    chmodSync(path, 0o555)
    return
  }
  if (share && content.isStored === true) {
    try {
      await link(content.hostPath, path)
      await chmod(path, linkMode)
      return
    } catch {
      // hard links fail across file systems or at the link limit; fall back to a copy
    }
  }
  const flags = constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE
  await withinDisk(path, file.size, async () => await copyFile(content.hostPath, path, flags))
  await chmod(path, 0o555)
}

const DIR_BYTES = 4096
/** Bytes of all copies in progress. */
let copying = 0

/**
 * Runs a copy only if the disk reserve survives it. Stored content is counted once but can be copied many times.
 * @throws TaskFailure
 */
async function withinDisk(path: string, bytes: number, copy: () => Promise<void>): Promise<void> {
  copying += bytes
  try {
    if (isDiskLow(dirname(path), copying)) throw new TaskFailure(diskFull(Math.floor(RESERVE_BYTES / 1024 ** 2)))
    await copy()
  } finally {
    copying -= bytes
  }
}

interface CachedApp {
  readonly path: Promise<string>
  bytes: number
}

/** LRU cache of app directories by bundle key. All tasks of an app mount the same one, read-only. */
export class AppDirCache {
  readonly assets: AssetDirs
  readonly #dir: string
  readonly #maxBytes: number
  readonly #ready = new Map<string, CachedApp>()
  readonly #refCounts = new Map<string, number>()

  constructor(dir: string, maxBytes = MAX_APP_BYTES) {
    this.#dir = dir
    this.assets = new AssetDirs(async (files, share) => await this.#make(files, () => undefined, share))
    this.#maxBytes = Math.min(MAX_APP_BYTES, maxBytes)
  }

  /** Returns the directory and pins it until `release`. */
  async acquire(key: string, bundle: readonly InputFile[]): Promise<string> {
    this.#refCounts.set(key, (this.#refCounts.get(key) ?? 0) + 1)
    try {
      const known = this.#ready.get(key)
      if (known !== undefined) {
        this.#ready.delete(key)
        this.#ready.set(key, known)
        return await known.path
      }
      // even empty files can need gigabytes of directories
      const path = this.#make(bundle, names => (app.bytes += names * DIR_BYTES))
      const app: CachedApp = { path, bytes: totalSize(bundle) }
      this.#ready.set(key, app)
      path.catch(() => this.#ready.delete(key))
      return await path
    } catch (error) {
      await this.release(key)
      throw error
    }
  }

  async release(key: string): Promise<void> {
    const users = (this.#refCounts.get(key) ?? 1) - 1
    if (users > 0) this.#refCounts.set(key, users)
    else this.#refCounts.delete(key)
    let total = 0
    for (const { bytes } of this.#ready.values()) total += bytes
    for (const [oldest, { path, bytes }] of this.#ready) {
      if (this.#ready.size <= MAX_APPS && total <= this.#maxBytes) return
      if (this.#refCounts.has(oldest)) continue
      this.#ready.delete(oldest)
      total -= bytes
      await removeDirectory(await path)
    }
  }

  async #make(bundle: readonly InputFile[], onPlaced: (names: number) => void, share = false): Promise<string> {
    const path = join(this.#dir, randomUUID())
    const building = `${path}.new`
    makeTraversableDir(this.#dir)
    try {
      onPlaced(await placeFiles(building, bundle, { share, linkMode: 0o555 }))
      await rename(building, path)
    } catch (error) {
      await removeDirectory(building)
      throw error
    }
    return path
  }
}
