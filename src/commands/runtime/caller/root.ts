import { mkdirSync, mkdtempSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { CallerContent } from './content.ts'
import { CallerFileSystem } from './file-system.ts'
import { type SlotWatch, watchesOf } from './slot-watch.ts'
import type { CallerSource } from './source.ts'
import { type CallerNode, CallerTree, type RefreshScope, TreeChanges } from './tree.ts'
import { Prefetcher } from './prefetch/prefetcher.ts'

/** A running command sees the caller's changes after a tenth of its running time, within these bounds. */
const POLL_MS = { min: 2000, max: 30_000 } as const

export interface RootOptions {
  /** see `CallerFileSystem` */
  readonly reportsWrites: boolean
  /** likewise; default: none */
  readonly secrets?: readonly string[]
  /** see `CallerTree` */
  readonly own: ReadonlyMap<string, string | null>
}

/**
 * The caller's file system, mounted on this machine. It serves one job at a time, with all its slots, and the next job
 * finds the kernel's caches warm.
 *
 * A task carries the job's *epoch*, a counter that rises whenever the client may have written
 * something that the task must see. Before a task of a newer epoch starts, the tree is compared with the caller's.
 * For what others write, that also happens before a command starts if the last comparison is not recent.
 */
export class CallerRoot {
  readonly tree: CallerTree
  readonly content: CallerContent
  /** by the process id of each slot's launcher */
  readonly watches = new Map<number, SlotWatch>()
  readonly #fileSystem: CallerFileSystem
  #source: CallerSource | undefined
  #wantedEpoch = 0
  /** the tree has everything up to this epoch */
  #epoch = -1
  #refreshing: Promise<void> | undefined
  #refreshedAt = 0
  /** when the last comparison that skipped nothing has ended */
  #caughtUpAt = 0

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

  private constructor(path: string, { reportsWrites, secrets = [], own }: RootOptions) {
    const source = (): CallerSource => {
      if (this.#source === undefined) throw new Error('the job has ended')
      return this.#source
    }
    this.tree = new CallerTree(source, own)
    this.content = new CallerContent(source)
    this.#fileSystem = new CallerFileSystem(path, {
      tree: this.tree,
      content: this.content,
      reportsWrites,
      secrets,
      onObstacle: (pid, obstacle) => watchesOf(pid, this.watches).forEach(watch => watch.report(obstacle)),
      onLookup: (pid, looked) => this.#versionIfStale(pid, looked)
    })
  }

  get mount(): CallerFileSystem['mount'] {
    return this.#fileSystem.mount
  }

  /** Call for each job and each new connection, whose epochs start afresh. */
  use(source: CallerSource | undefined): void {
    this.#source = source
    this.content.prefetcher = source && new Prefetcher(source, this.tree)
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
  async catchUp(epoch: number, maxAgeMs = Infinity): Promise<void> {
    this.expect(epoch)
    // One in progress may have begun too early for this task, or be invalidating what it would use.
    while (this.#refreshing !== undefined) await this.#refreshing.catch(() => undefined)
    if (this.#epoch >= epoch && performance.now() - this.#caughtUpAt <= maxAgeMs) return
    const isThorough = this.#epoch < 0
    this.#epoch = this.#wantedEpoch
    this.#refreshing = this.#refresh({ isThorough })
    await this.#refreshing
  }

  /**
   * Call regularly while commands run, which may be waiting for a file.
   * @param overlaid left out, because an overlay cannot follow changes of its lower layer
   */
  poll(runningMs: number, overlaid: readonly string[]): void {
    const intervalMs = Math.min(POLL_MS.max, Math.max(POLL_MS.min, runningMs / 10))
    const isDue = runningMs >= POLL_MS.min && performance.now() - this.#refreshedAt >= intervalMs
    if (isDue) this.#refreshing ??= this.#refresh({ isThorough: false, skipped: overlaid }).catch(() => undefined)
  }

  async close(): Promise<void> {
    await this.mount.close()
    rmdirSync(this.mount.path)
  }

  /**
   * An overlay looks a replaced name up again, and fails unless it gets the version that it has cached. Returns that
   * version, or else ends the run.
   */
  #versionIfStale(pid: number, path: string): CallerNode | undefined {
    if (!this.watches.values().some(({ stale }) => stale.has(path))) return undefined
    const watches = watchesOf(pid, this.watches)
    const old = watches.length === 1 ? watches[0]?.pin(path) : undefined
    if (old !== undefined) return old.references > 0 ? old : undefined
    for (const watch of watches) if (watch.stale.has(path)) watch.report({ kind: 'changed', path })
    return undefined
  }

  async #refresh(scope: RefreshScope): Promise<void> {
    const changes = new TreeChanges()
    try {
      await this.tree.refresh(scope, changes)
    } catch (error) {
      this.distrust()
      throw error
    } finally {
      for (const watch of this.watches.values()) watch.record(changes)
      await this.mount.invalidate(changes.invalidations)
      await Promise.all([...this.watches.values()].map(async watch => await watch.recover()))
      this.#refreshedAt = performance.now()
      if (scope.skipped === undefined) this.#caughtUpAt = this.#refreshedAt
      this.#refreshing = undefined
    }
  }
}
