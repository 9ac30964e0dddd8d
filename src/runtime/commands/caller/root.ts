import { mkdirSync, mkdtempSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { CallerContent } from './content.ts'
import { CallerFileSystem } from './file-system.ts'
import { OwnPrograms } from './own-programs.ts'
import { type RunWatch, watchesOf } from './run-watch.ts'
import type { CallerSource } from './source.ts'
import { CallerTree } from './tree.ts'

export interface RootOptions {
  /** see `CallerFileSystem` */
  readonly reportsWrites: boolean
  /** see `CallerTree` */
  readonly own: ReadonlyMap<string, string | null>
}

/**
 * The caller's file system, mounted on this machine. It serves one job at a time, with all its slots, and the next job
 * finds the kernel's caches warm.
 *
 * Nothing expires. A task carries the job's *epoch*, a counter that rises whenever the client may have written
 * something that the task must see. Before a task of a newer epoch starts, the tree is compared with the caller's.
 */
export class CallerRoot {
  readonly tree: CallerTree
  readonly content: CallerContent
  readonly ownPrograms = new OwnPrograms()
  /** by the process id of each slot's launcher */
  readonly watches = new Map<number, RunWatch>()
  readonly #fileSystem: CallerFileSystem
  #source: CallerSource | undefined
  #wantedEpoch = 0
  /** the tree has everything up to this epoch */
  #epoch = -1
  #refreshing: Promise<void> | undefined

  /** Rejects with the reason if this machine cannot mount it. */
  static async open(parent: string, options: RootOptions): Promise<CallerRoot> {
    mkdirSync(parent, { recursive: true, mode: 0o700 })
    const root = new CallerRoot(mkdtempSync(join(parent, 'root-')), options)
    await root.mount.opened.catch(async (error: unknown) => {
      await root.close()
      throw error
    })
    return root
  }

  private constructor(path: string, { reportsWrites, own }: RootOptions) {
    const source = (): CallerSource => {
      if (this.#source === undefined) throw new Error('the job has ended')
      return this.#source
    }
    this.tree = new CallerTree(source, own)
    this.content = new CallerContent(source, this.tree)
    this.#fileSystem = new CallerFileSystem(path, {
      tree: this.tree,
      content: this.content,
      reportsWrites,
      onObstacle: (pid, obstacle) => watchesOf(pid, this.watches).forEach(watch => watch.report(obstacle)),
      onLookup: (looked, isPresent) => this.ownPrograms.recordLookup(looked, isPresent)
    })
  }

  get mount(): CallerFileSystem['mount'] {
    return this.#fileSystem.mount
  }

  /** Call for each job and each new connection, whose epochs start afresh. */
  use(source: CallerSource | undefined): void {
    this.#source = source
    this.#epoch = -1
    this.#wantedEpoch = 0
  }

  /** Call as soon as a task arrives, so that one refresh serves all that are queued. */
  expect(epoch: number): void {
    this.#wantedEpoch = Math.max(this.#wantedEpoch, epoch)
  }

  /** Makes the next `catchUp` compare everything. */
  distrust(): void {
    this.#epoch = -1
  }

  /** Makes the next `catchUp` compare the tree, whatever its epoch. */
  expire(): void {
    this.#epoch = Math.min(this.#epoch, 0)
  }

  /** @param epoch from 1 */
  async catchUp(epoch: number): Promise<void> {
    this.expect(epoch)
    // One in progress has begun too early for this task, or is invalidating what it would use.
    await this.#refreshing?.catch(() => undefined)
    if (this.#refreshing === undefined && this.#epoch < epoch)
      this.#refreshing = this.#refresh().finally(() => (this.#refreshing = undefined))
    await this.#refreshing
  }

  async close(): Promise<void> {
    await this.mount.close()
    rmdirSync(this.mount.path)
  }

  async #refresh(): Promise<void> {
    const isThorough = this.#epoch < 0
    this.#epoch = this.#wantedEpoch
    try {
      const { paths, invalidations, hasRemovedDirectory } = await this.tree.refresh(isThorough)
      for (const watch of this.watches.values()) {
        for (const path of paths) watch.changed.add(path)
        watch.hasRemovedDirectory ||= hasRemovedDirectory
      }
      await this.mount.invalidate(invalidations)
    } catch (error) {
      // the kernel may now cache what the tree has dropped
      await this.mount.close()
      throw error
    }
  }
}
