import { existsSync } from 'node:fs'
import { isWithin } from '../../../fs/entries.ts'
import { refusalCode } from '../../../protocol/caller-files.ts'
import { tryReadText } from '../../../util/try-read.ts'
import type { CallerNode, TreeChanges } from './tree.ts'

/** Why an attempt on another machine may not have the result that it has on the caller's. */
export interface Obstacle {
  /** `write`: of a persistent process, outside the directories whose changes are recorded */
  readonly kind: 'withheld' | 'secret' | 'socket' | 'changed' | 'write' | 'failed'
  /** for a secret: its name */
  readonly path: string
  readonly message?: string
}

/** @param message why the caller's machine has refused a request about the path */
export function obstacleOf(path: string, message: string): Obstacle {
  const code = refusalCode(message)
  if (code === 'ENXIO') return { kind: 'socket', path }
  if (code === 'WITHHELD') return { kind: 'withheld', path }
  return code === 'ESTALE' || code === 'ENOENT' ? { kind: 'changed', path } : { kind: 'failed', path, message }
}

/** What happens to the processes of one slot while they use the caller's file system. */
export class SlotWatch {
  /** the first one since `clear` */
  obstacle: Obstacle | undefined
  /** paths that have changed on the caller's machine since `clear` */
  readonly changed = new Set<string>()
  hasRemovedDirectory = false
  /** Those of them that an overlay may have cached. It fails with ESTALE for these until its cache is emptied. */
  readonly stale = new Set<string>()
  /** Whether the command goes on with the old version of a stale file, where it would otherwise start again. */
  keepsVersions = false
  /** the version of a stale file that an overlay may have cached, if there is only one such */
  readonly #oldVersions = new Map<string, CallerNode>()
  /** the paths whose old version the command has been given again, and which therefore stay stale */
  readonly #pinned = new Set<string>()
  readonly #overlaid: readonly string[]
  readonly #onObstacle: () => void

  /** empties the overlays' caches, and so `stale`, as far as a running command allows */
  readonly recover: () => Promise<void>

  constructor(overlaid: readonly string[], onObstacle: () => void, recover: () => Promise<void>) {
    this.recover = recover
    this.#overlaid = overlaid
    this.#onObstacle = onObstacle
  }

  record({ paths, replaced, hasRemovedDirectory }: TreeChanges): void {
    for (const path of paths) this.changed.add(path)
    for (const node of replaced.filter(({ path }) => isWithin(path, this.#overlaid))) {
      // Nothing has cached a version that the kernel does not know.
      if (node.references <= 0) continue
      if (this.stale.has(node.path) || node.children !== undefined) this.#oldVersions.delete(node.path)
      else if (this.keepsVersions) this.#oldVersions.set(node.path, node)
      this.stale.add(node.path)
    }
    this.hasRemovedDirectory ||= hasRemovedDirectory
  }

  /** Returns the old version of a stale file, if the command can go on with that. */
  pin(path: string): CallerNode | undefined {
    const node = this.#oldVersions.get(path)
    if (node !== undefined) this.#pinned.add(path)
    return node
  }

  /** Call before the command has to see current versions. */
  unpinAll(): void {
    this.#oldVersions.clear()
    this.#pinned.clear()
  }

  /** Call when the overlays have dropped all names but those of the files that are held open. */
  forgetStale(held: ReadonlySet<string>): void {
    for (const path of this.stale) {
      if (held.has(path) || this.#pinned.has(path)) continue
      this.stale.delete(path)
      this.#oldVersions.delete(path)
    }
  }

  report(obstacle: Obstacle): void {
    this.obstacle ??= obstacle
    this.#onObstacle()
  }

  clear(): void {
    this.obstacle = undefined
    this.changed.clear()
    this.stale.clear()
    this.unpinAll()
    this.hasRemovedDirectory = false
  }
}

/** The watch of the launcher that a process descends from. All of them if that cannot be told. */
export function watchesOf(pid: number, byLauncher: ReadonlyMap<number, SlotWatch>): SlotWatch[] {
  for (let at = pid; at > 1; at = Number(/^PPid:\t(\d+)/m.exec(tryReadText(`/proc/${at}/status`) ?? '')?.[1])) {
    const watch = byLauncher.get(at)
    if (watch !== undefined) return [watch]
  }
  // The request of a process that has been killed since is no reason to end the commands of other slots.
  return pid > 0 && !existsSync(`/proc/${pid}`) ? [] : [...byLauncher.values()]
}
