import { mkdirSync } from 'node:fs'
import { isWithin, tryLstat } from '../../fs/entries.ts'
import type { ChangeSet } from './change-set.ts'
import { reportDiscarded } from './discarded.ts'
import type { Launcher } from './launcher.ts'
import { type FoundFile, HIDDEN_BACKUPS, listNames, listTree } from '../shared/tree.ts'
import { type DirectoryModes, type LowerLayer, readUpperLayer, type UpperLayerSummary } from './upper-layer.ts'
import type { ViewLayout } from './view.ts'

export const MS_RDONLY = 1
export const MS_BIND = 4096
const MS_REMOUNT = 32

/** A new mount costs more than a quick command. So its new files are removed through the overlay. */
const MAX_UNDONE_PATHS = 64

export interface OverlayMount {
  /** names its directory in the slot's, which is the launcher's working directory */
  readonly id: number
  readonly target: string
  readonly role: 'recorded' | 'temporary' | 'imported' | 'hidden'
  /** the names of its lower layers in that directory, top first */
  readonly lower: readonly string[]
  /** or when a later command began with nothing cached */
  mountedAt?: number
  /** names to remove from the upper layer */
  dirty: readonly string[]
  /** set while all that commands have written is undone: the directories that this has left in the upper layer */
  leftovers?: DirectoryModes | undefined
}

/** A leftover would hide that its directory has been removed or has a new mode. */
function isClean({ dirty, leftovers, target }: OverlayMount): boolean {
  const isAsBelow = ([path, mode]: [string, number]): boolean => tryLstat(`${target}/${path}`)?.mode === mode
  return dirty.length === 0 || (leftovers !== undefined && [...leftovers].every(isAsBelow))
}

/**
 * The overlay mounts of one slot. Layers get short relative names: they need no escaping, and still resolve once the
 * slot's directory is hidden.
 */
export class Overlays {
  /** outermost first */
  readonly mounts: readonly OverlayMount[]
  /** those of them that commands can write to */
  readonly writable: readonly OverlayMount[]
  readonly #dir: string
  readonly #layout: ViewLayout
  readonly #pathPrefix: string

  /** @param pathPrefix see `View` */
  constructor(layout: ViewLayout, dir: string, mounts: readonly OverlayMount[], pathPrefix = '') {
    this.#layout = layout
    this.#dir = dir
    this.#pathPrefix = pathPrefix
    this.mounts = mounts.toSorted((a, b) => a.target.length - b.target.length)
    this.writable = this.mounts.filter(({ role }) => role === 'recorded' || role === 'temporary')
    for (const { id, role } of mounts)
      if (role !== 'hidden')
        for (const name of ['upper', 'work']) mkdirSync(`${dir}/${id}/${name}`, { recursive: true })
  }

  upperOf({ id }: OverlayMount): string {
    return `${this.#dir}/${id}/upper`
  }

  /** Mounts those that are new, were written to or are stale, and returns them. */
  remount(launcher: Launcher, isStale: (mount: OverlayMount) => boolean): OverlayMount[] {
    const stale = this.mounts.filter(mount => mount.mountedAt === undefined || !isClean(mount) || isStale(mount))
    const targets = stale.map(({ target }) => target)
    const affected = this.mounts.filter(({ target }) => isWithin(target, targets))
    for (const { target, mountedAt } of affected.toReversed())
      if (mountedAt !== undefined) launcher.send(['umount', this.#pathPrefix + target])
    for (const mount of affected) this.#mount(launcher, mount)
    return affected
  }

  /** Makes overlays show what has changed below them. This kind of remount only empties the directory cache. */
  dropCachedNames(launcher: Launcher, mounts: readonly OverlayMount[]): void {
    for (const { target, role } of mounts)
      launcher.send([
        'mount',
        'overlay',
        this.#pathPrefix + target,
        MS_REMOUNT | (role === 'imported' ? MS_RDONLY : 0),
        ''
      ])
  }

  written(): FoundFile[] {
    return this.mounts.flatMap(mount => (mount.role === 'recorded' ? listTree(this.upperOf(mount), mount.target) : []))
  }

  async collect(launcher: Launcher, changes: ChangeSet, lowerOf: (mount: OverlayMount) => LowerLayer): Promise<void> {
    const summaries = new Map<OverlayMount, UpperLayerSummary>()
    for (const mount of this.writable) {
      const { id, target, role, leftovers } = mount
      const upper = this.upperOf(mount)
      if (role === 'temporary' && this.#layout.isPersistent === true) {
        mount.dirty = listNames(upper)
        if (mount.dirty.length > 0) reportDiscarded(upper, target, changes)
        continue
      }
      const xattrs = {
        ofUpper: async () => await launcher.xattrsBelow(`${id}/upper`),
        // The caller's file system shows none, and a lookup there would count as the command's.
        ofLower: async (relative: string) =>
          this.#layout.caller === undefined
            ? await launcher.xattrsOf(`${id}/real/${relative}`)
            : new Map<string, string>()
      }
      summaries.set(mount, await readUpperLayer({ target, upper, xattrs, leftovers, lower: lowerOf(mount) }, changes))
    }
    await changes.finish()
    for (const [mount, summary] of summaries) {
      mount.dirty = mount.leftovers === undefined ? summary.dirty : [...new Set([...mount.dirty, ...summary.dirty])]
      if (summary.dirty.length > 0) mount.leftovers = await this.#undo(launcher, mount, summary)
    }
  }

  /** Returns the mount's leftovers, or undefined if it has to be mounted again. */
  async #undo(
    launcher: Launcher,
    mount: OverlayMount,
    { added, parents }: UpperLayerSummary
  ): Promise<DirectoryModes | undefined> {
    const { isPersistent = false, snapshot, caller } = this.#layout
    const isReusable = !isPersistent && (snapshot ?? caller) === undefined
    if (!isReusable || added === undefined || added.length > MAX_UNDONE_PATHS) return undefined
    const failedAt = await launcher.ask(['undo', mount.target, `${mount.id}/upper`, ...added.toReversed()])
    return failedAt === '' ? new Map([...(mount.leftovers ?? []), ...parents]) : undefined
  }

  #mount(launcher: Launcher, mount: OverlayMount): void {
    const { id, role, lower, dirty } = mount
    const target = this.#pathPrefix + mount.target
    // An overlay mounts on a file system without user attributes, and fails only when it first needs one.
    if (mount.mountedAt === undefined && this.writable.includes(mount)) {
      launcher.send(['setxattr', `${id}/work`])
      launcher.send(['whiteout', `${id}/upper/${HIDDEN_BACKUPS}`])
    }
    // file times have fractions of a millisecond
    mount.mountedAt = Date.now() + 1
    mount.dirty = []
    mount.leftovers = undefined
    if (role === 'hidden') return launcher.send(['mount', 'tmpfs', target, MS_RDONLY, 'mode=700'])
    // Without xino, files are on another device than their directory if the layers are on two file systems.
    const options = `userxattr,xino=on,lowerdir=${lower.map(name => `${id}/${name}`).join(':')}`
    if (role === 'imported') return launcher.send(['mount', 'overlay', target, MS_RDONLY, options])
    for (const name of dirty) launcher.send(['remove', `${id}/upper/${name}`])
    // Without "volatile" each unmount would sync the disk. It leaves a marker that prevents the next mount.
    launcher.send(['remove', `${id}/work/work`])
    launcher.send(['mount', 'overlay', target, 0, `${options},upperdir=${id}/upper,workdir=${id}/work,volatile`])
  }
}
