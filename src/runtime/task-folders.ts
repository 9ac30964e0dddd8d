import { randomUUID } from 'node:crypto'
import { constants } from 'node:fs'
import { chmod, copyFile, link, mkdir, rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { countFolders } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import { pathProblem } from '../model/paths.ts'
import { type InputFile, readContent, type Task } from '../model/task.ts'
import { isDiskLow, RESERVE_BYTES } from '../fs/disk-reserve.ts'
import { removeFolder } from '../fs/remove-tree.ts'
import { diskFull, TaskFailure } from './failures.ts'
import type { ResultArea, ResultAreas } from './result-area.ts'
import { APP_DIR, SHARED_CACHE_DIR, taskLayout, USER_CACHE_DIR } from './task-layout.ts'
import { fileBytes } from '../fs/read-file.ts'

/** A folder of the host, and its path in the sandbox. */
export interface Mount {
  readonly host: string
  readonly target: string
  readonly writable: boolean
}

/** A task's folders on the host, and where its sandbox shows them. */
export interface TaskFolders {
  readonly area: ResultArea
  readonly mounts: readonly Mount[]
  readonly env: Readonly<Record<string, string>>
  /** Removes all of them. */
  remove: () => Promise<void>
}

interface FolderServices {
  /** the folder for the input files of all tasks */
  readonly inputs: string
  readonly apps: AppFolders
  readonly areas: ResultAreas
  /**
   * true where nothing keeps a task from changing its input: it gets copies then, because a link leads into the store
   */
  readonly copies?: boolean
  /** maps the path of a user cache to one that the sandbox's user can follow */
  readonly cachePath?: (path: string) => string
}

/** Makes the folders of a task: app, input and extra files to read, and one folder to write. */
export async function taskFolders(
  task: Task,
  { inputs, apps, areas, copies, cachePath = path => path }: FolderServices,
  signal: AbortSignal
): Promise<TaskFolders> {
  const dir = join(inputs, randomUUID())
  const undo: (() => Promise<void>)[] = [async () => await removeFolder(dir)]
  const remove = async (): Promise<void> => {
    const results = await Promise.allSettled(undo.splice(0).map(async step => await step()))
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }
  try {
    const app = await apps.acquire(task.bundleKey, task.bundle)
    undo.push(async () => await apps.release(task.bundleKey))
    const area = await areas.acquire({ bytes: task.limits.outputBytes, files: task.limits.outputFiles })
    undo.push(async () => await areas.release(area))
    await passableFolder(inputs)
    await passableFolder(dir)
    const options = { share: copies !== true, signal }
    await placeFiles(join(dir, 'input'), task.input.files, options)
    const { inputDir, outputDir, extraFolders, env } = taskLayout(task)
    for (const { name, files } of extraFolders) await placeFiles(join(dir, name), files, options)
    const cache = await task.userCache?.acquire()
    if (cache !== undefined) undo.push(cache.release)
    const detach = await task.attach?.({
      input: join(dir, 'input'),
      output: area.path,
      extra: name => join(dir, name),
      addInput: async file => await placeFile(join(dir, 'input', file.path), file, options.share)
    })
    return {
      area: { ...area, fullness: async () => (await area.fullness()) ?? (await cache?.overflow()) },
      mounts: [
        { host: app, target: APP_DIR, writable: false },
        { host: join(dir, 'input'), target: inputDir, writable: false },
        { host: area.path, target: outputDir, writable: true },
        ...(cache === undefined ? [] : [{ host: cachePath(cache.path), target: USER_CACHE_DIR, writable: true }]),
        ...extraFolders.map(({ name, target }) => ({ host: join(dir, name), target, writable: false }))
      ],
      env: { USER_CACHE_DIR, SHARED_CACHE_DIR, ...env },
      remove: detach === undefined ? remove : async () => await detach().finally(remove)
    }
  } catch (error) {
    await remove()
    throw error
  }
}

/** Makes a folder that every user may pass through, and none may list. The umask of a node would close it. */
export async function passableFolder(path: string): Promise<void> {
  await mkdir(path, { recursive: true })
  await chmod(path, 0o711)
}

/** Folders of apps that are kept for later tasks, and how much they may take together, bytes. */
const MAX_APPS = 32
const MAX_APP_BYTES = 1024 ** 3

/**
 * Writes files below a folder, readable and executable for every user.
 *
 * @param share a stored file may be linked instead of copied
 * @returns how many files and folders it made
 * @throws NS_E_PATH_UNSAFE for a path that leaves the folder, NS_E_TOO_LARGE for too many folders
 */
async function placeFiles(
  dir: string,
  files: readonly InputFile[],
  options: { share: boolean; signal?: AbortSignal }
): Promise<number> {
  // they would take hours to make and to remove, outside of the task's time, and their names are in memory
  const folders = countFolders(files.map(({ path }) => path))
  if (folders > LIMITS.folders)
    throw new NightshiftError('NS_E_TOO_LARGE', `its files are in ${folders} folders, ${LIMITS.folders} are allowed`)
  await mkdir(dir, { recursive: true, mode: 0o755 })
  await chmod(dir, 0o755)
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
    await placeFile(path, file, options.share)
  }
  return files.length + made.size
}

/** Makes a folder and those above it up to one in `made`. The umask of a node would close them to containers. */
async function makeReadable(folder: string, made: Set<string>): Promise<void> {
  if (made.has(folder)) return
  await makeReadable(dirname(folder), made)
  // the names of a few files can have millions of them
  await withinDisk(folder, FOLDER_BYTES, async () => await mkdir(folder))
  await chmod(folder, 0o755)
  made.add(folder)
}

async function placeFile(path: string, file: InputFile, share: boolean): Promise<void> {
  const content = await readContent(file)
  if (content instanceof Uint8Array || content.isNamed === true) {
    const data = content instanceof Uint8Array ? content : fileBytes(content.hostPath, { highWaterMark: 1024 ** 2 })
    await withinDisk(path, file.size, async () => await writeFile(path, data, { flag: 'wx' }))
    await chmod(path, 0o555)
    return
  }
  if (share && content.isStored === true) {
    try {
      await link(content.hostPath, path)
      await chmod(path, 0o444)
      return
    } catch {
      // Links fail between file systems, and when there are too many. A copy serves as well.
    }
  }
  const flags = constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE
  await withinDisk(path, file.size, async () => await copyFile(content.hostPath, path, flags))
  await chmod(path, 0o555)
}

const FOLDER_BYTES = 4096
/** Bytes of all copies that are being made. */
let copying = 0

/**
 * Makes a copy if that leaves the last space of the disk: stored content counts once, however many files it becomes.
 * @throws TaskFailure
 */
async function withinDisk(path: string, bytes: number, copy: () => Promise<void>): Promise<void> {
  copying += bytes
  try {
    if (await isDiskLow(dirname(path), copying)) throw new TaskFailure(diskFull(Math.floor(RESERVE_BYTES / 1024 ** 2)))
    await copy()
  } finally {
    copying -= bytes
  }
}

interface KeptApp {
  readonly path: Promise<string>
  bytes: number
}

/** App folders by the key of their bundle. All tasks of an app mount the same folder, read-only. */
export class AppFolders {
  readonly #dir: string
  readonly #mostBytes: number
  readonly #ready = new Map<string, KeptApp>()
  readonly #users = new Map<string, number>()

  constructor(dir: string, mostBytes = MAX_APP_BYTES) {
    this.#dir = dir
    this.#mostBytes = Math.min(MAX_APP_BYTES, mostBytes)
  }

  /** Returns the folder. It stays until the caller calls `release`. */
  async acquire(key: string, bundle: readonly InputFile[]): Promise<string> {
    this.#users.set(key, (this.#users.get(key) ?? 0) + 1)
    try {
      const known = this.#ready.get(key)
      if (known !== undefined) {
        this.#ready.delete(key)
        this.#ready.set(key, known)
        return await known.path
      }
      // files without a byte can have gigabytes of folders
      const path = this.#make(bundle, names => (app.bytes += names * FOLDER_BYTES))
      const app: KeptApp = { path, bytes: bundle.reduce((sum, { size }) => sum + size, 0) }
      this.#ready.set(key, app)
      path.catch(() => this.#ready.delete(key))
      return await path
    } catch (error) {
      await this.release(key)
      throw error
    }
  }

  async release(key: string): Promise<void> {
    const users = (this.#users.get(key) ?? 1) - 1
    if (users > 0) this.#users.set(key, users)
    else this.#users.delete(key)
    let total = 0
    for (const { bytes } of this.#ready.values()) total += bytes
    for (const [oldest, { path, bytes }] of this.#ready) {
      if (this.#ready.size <= MAX_APPS && total <= this.#mostBytes) return
      if (this.#users.has(oldest)) continue
      this.#ready.delete(oldest)
      total -= bytes
      await removeFolder(await path)
    }
  }

  async #make(bundle: readonly InputFile[], onPlaced: (names: number) => void): Promise<string> {
    const path = join(this.#dir, randomUUID())
    const building = `${path}.new`
    await passableFolder(this.#dir)
    try {
      onPlaced(await placeFiles(building, bundle, { share: false }))
      await rename(building, path)
    } catch (error) {
      await removeFolder(building)
      throw error
    }
    return path
  }
}
