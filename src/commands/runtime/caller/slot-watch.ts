import { existsSync } from 'node:fs'
import { isWithin } from '../../../fs/entries.ts'
import { refusalCode } from '../../../protocol/caller-files.ts'
import { tryReadText } from '../../../util/try-read.ts'
import type { TreeChanges } from './tree.ts'

/** Why an attempt on another machine may not have the result that it has on the caller's. */
export interface Obstacle {
  /** `write`: of a persistent process, outside the directories whose changes are recorded */
  readonly kind: 'withheld' | 'socket' | 'changed' | 'write' | 'failed'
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
    for (const path of replaced) if (isWithin(path, this.#overlaid)) this.stale.add(path)
    this.hasRemovedDirectory ||= hasRemovedDirectory
  }

  report(obstacle: Obstacle): void {
    this.obstacle ??= obstacle
    this.#onObstacle()
  }

  clear(): void {
    this.obstacle = undefined
    this.changed.clear()
    this.stale.clear()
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
