import { removeDirectory } from '../fs/remove-tree.ts'
import type { InputFile, Task } from '../model/task.ts'

/** Bridges the gap between a job's tasks. Its links would keep evicted files on the disk. */
const IDLE_MS = 10_000

interface SharedDir {
  readonly path: Promise<string>
  users: number
  removal?: NodeJS.Timeout
}

/** The directories that tasks mount as `ASSETS_DIR`. Each is made once for all tasks that use it. */
export class AssetDirs {
  readonly #make: (files: readonly InputFile[], share: boolean) => Promise<string>
  readonly #dirs = new Map<string, SharedDir>()

  /** @param make places the files in a new directory, by hard link if `share` is set */
  constructor(make: (files: readonly InputFile[], share: boolean) => Promise<string>) {
    this.#make = make
  }

  async acquire(
    { key, files }: NonNullable<Task['assets']>,
    share: boolean
  ): Promise<{ readonly path: string; readonly release: () => Promise<void> }> {
    const dir = this.#dirs.getOrInsertComputed(key, () => ({ path: this.#make(files, share), users: 0 }))
    clearTimeout(dir.removal)
    dir.users++
    const path = await dir.path.catch((error: unknown) => {
      if (this.#dirs.get(key) === dir) this.#dirs.delete(key)
      throw error
    })
    const remove = (): void => {
      this.#dirs.delete(key)
      // its executor removes what is left
      removeDirectory(path).catch(() => undefined)
    }
    const release = (): Promise<void> => {
      if (--dir.users === 0) dir.removal = setTimeout(remove, IDLE_MS).unref()
      return Promise.resolve()
    }
    return { path, release }
  }

  /** Call when no task runs any more. */
  async close(): Promise<void> {
    const dirs = [...this.#dirs.values()]
    this.#dirs.clear()
    for (const { removal } of dirs) clearTimeout(removal)
    await Promise.allSettled(dirs.map(async ({ path }) => await removeDirectory(await path)))
  }
}
