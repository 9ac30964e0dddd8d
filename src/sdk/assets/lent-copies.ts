import { randomUUID } from 'node:crypto'
import { constants } from 'node:fs'
import { copyFile, link, realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { openChecked } from '../../fs/read-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { syncPaths } from '../../fs/sync.ts'
import { changeStampOf, type HashedFile } from '../../storage/pieces/local-files.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import { lentDirectory } from '../../util/paths.ts'

type Original = Pick<HashedFile, 'hostPath' | 'stamp'>

/** Large files in the data directory of the user's own coordinator, which then need not receive and hash them. */
export class LentCopies implements AsyncDisposable {
  readonly dir: string
  readonly #copies = new Map<string, { readonly name: string; readonly isPlaced: Promise<boolean> }>()
  readonly #oneAtATime = createSemaphore(1)
  #isClosed = false

  constructor(dataDir: string) {
    this.dir = lentDirectory(dataDir)
  }

  /** Starts the copy, unless that was done before. Returns its name, or undefined if the file has to be uploaded. */
  async place(file: Original): Promise<string | undefined> {
    const { name, isPlaced } = this.#copies.getOrInsertComputed(`${file.stamp} ${file.hostPath}`, () => {
      const name = randomUUID()
      const isPlaced = this.#oneAtATime(async () => !this.#isClosed && (await this.#copy(file, join(this.dir, name))))
      return { name, isPlaced: isPlaced.catch(() => false) }
    })
    return (await isPlaced) ? name : undefined
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true
    for (const { name, isPlaced } of this.#copies.values()) {
      await isPlaced
      await removeFile(join(this.dir, name)).catch(() => undefined)
    }
  }

  /** A user's file is copied, since training may overwrite it in place. False if it has changed since it was opened. */
  async #copy({ hostPath, stamp }: Original, target: string): Promise<boolean> {
    if (stamp === undefined) {
      await link(await realpath(hostPath), target)
      return true
    }
    await using file = await openChecked(hostPath)
    // the descriptor's file, whatever the path leads to by now
    const opened = process.platform === 'linux' ? `/proc/self/fd/${file.fd}` : hostPath
    await copyFile(opened, target, constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE)
    // The coordinator's own sync then finds little to write. An error counts, since only the first sync reports it.
    await syncPaths([target])
    return changeStampOf(await file.stat({ bigint: true })) === stamp
  }
}
