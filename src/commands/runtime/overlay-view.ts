import { chmodSync, existsSync, mkdirSync, statSync, symlinkSync } from 'node:fs'
import { join, relative } from 'node:path'
import { isWithin, tryLstat } from '../../fs/entries.ts'
import { mountPoints } from '../../fs/mounts.ts'
import type { ChangeSet } from './change-set.ts'
import { CAN_MOUNT, Launcher } from './launcher.ts'
import { type OverlayMount, MS_BIND, MS_RDONLY, Overlays } from './overlays.ts'
import { sandboxArgs } from './sandbox.ts'
import { directoryEntries, isSameEntry, StagingArea } from './staging-area.ts'
import { type FoundFile, listNames, permissions } from '../shared/tree.ts'
import { directoryLayer } from './upper-layer.ts'
import { type CommandInputs, MAX_VIEW_AGE_MS, type View, type ViewLayout } from './view.ts'

/** Whether this machine's own directory is the lowest layer. */
const showsReal = ({ lower }: OverlayMount): boolean => lower.includes('real')

/** A copy-on-write view: the launcher mounts overlays inside bubblewrap and remounts those that were written to. */
export class OverlayView implements View {
  readonly launcher: Launcher
  readonly cwd: string
  readonly pathPrefix = ''
  readonly recorded: readonly string[]
  readonly #layout: ViewLayout
  readonly #dir: string
  readonly #overlays: Overlays
  readonly #inputs: StagingArea | undefined

  /** Throws, or its launcher fails, where no overlay can be mounted. */
  constructor(layout: ViewLayout, dir: string) {
    if (!CAN_MOUNT) throw new Error('this system has no overlay file system')
    this.#layout = layout
    this.#dir = dir
    this.cwd = layout.cwd
    this.#inputs = layout.snapshot === undefined ? undefined : new StagingArea(join(dir, 'inputs'))
    const { mounts, shared } = planMounts(layout)
    this.#overlays = new Overlays(layout, dir, mounts)
    this.recorded = this.#overlays.writable.map(({ target }) => target)
    const overlays = this.#overlays.mounts.filter(({ role }) => role !== 'hidden')
    const real = overlays.filter(showsReal)
    for (const mount of overlays) this.#createLayers(mount)
    const bind = (from: string, to: string): string[] => ['--ro-bind', from, join(dir, to)]
    const sandbox = [
      ...sandboxArgs(
        layout,
        shared,
        overlays.map(({ target }) => target)
      ),
      ...['--cap-add', 'ALL', '--bind', dir, dir, '--chdir', dir],
      ...(layout.snapshot === undefined ? [] : bind(layout.snapshot.dir, 'snapshot')),
      ...real.flatMap(({ id, target }) => bind(target, `${id}/real`))
    ]
    this.launcher = new Launcher(sandbox, dir, layout)
    this.launcher.send(['unshare'])
    // one lower layer may not contain another, unless it is wrapped in a file system of its own
    for (const { id, target } of real) {
      if (layout.snapshot === undefined || !isWithin(dir, [target])) continue
      mkdirSync(join(dir, `${id}/empty`))
      this.launcher.send(['mount', 'tmpfs', `${id}/empty`, MS_RDONLY, ''])
      this.launcher.send(['mount', 'overlay', `${id}/real`, MS_RDONLY, `userxattr,lowerdir=${id}/real:${id}/empty`])
    }
  }

  async reset({ entries, ...inputs }: CommandInputs): Promise<void> {
    const { snapshot } = this.#layout
    const seesCommits = this.#layout.seesCommits || inputs.seesCommits === true
    const { mounts } = this.#overlays
    const changed = await this.#inputs?.update([
      ...directoryEntries(mounts.map(({ target }) => target)),
      ...entries.filter(
        entry => entry.kind === 'directory' || !isSameEntry(entry, snapshot?.staged.get(entry.path)?.entry)
      )
    ])
    const restaged = new Set(changed?.map(path => mounts.findLast(({ target }) => isWithin(path, [target]))))
    // a bytecode cache may belong to inputs that are gone now
    for (const mount of restaged) if (mount?.role === 'recorded') mount.dirty = listNames(this.#overlays.upperOf(mount))
    const remounted = this.#overlays.remount(this.launcher, mount => restaged.has(mount))
    for (const mount of remounted) this.#bindSockets(mount)
    const isOld = ({ role, mountedAt = 0 }: OverlayMount): boolean =>
      role === 'recorded' || seesCommits || Math.abs(Date.now() - mountedAt) > MAX_VIEW_AGE_MS
    const cached = mounts.filter(mount => showsReal(mount) && !remounted.includes(mount) && isOld(mount))
    this.#overlays.dropCachedNames(this.launcher, cached)
    // file times have fractions of a millisecond
    for (const mount of cached) mount.mountedAt = Date.now() + 1
  }

  async refresh(): Promise<void> {
    this.#overlays.dropCachedNames(this.launcher, this.#overlays.writable)
  }

  written(): FoundFile[] {
    return this.#overlays.written()
  }

  async collect(changes: ChangeSet): Promise<void> {
    const staged = [this.#inputs, this.#layout.snapshot].flatMap(area => area?.dir ?? [])
    await this.#overlays.collect(this.launcher, changes, mount =>
      showsReal(mount) ? directoryLayer([''], mount.mountedAt ?? 0) : directoryLayer(staged, Infinity)
    )
  }

  #createLayers(mount: OverlayMount): void {
    const { id, target } = mount
    const { snapshot } = this.#layout
    if (snapshot !== undefined) {
      mkdirSync(snapshot.dir + target, { recursive: true })
      for (const name of ['inputs', 'snapshot']) symlinkSync(`../${name}${target}`, `${this.#dir}/${id}/${name}`)
    }
    const lowest = showsReal(mount) ? target : `${snapshot?.dir}${target}`
    chmodSync(this.#overlays.upperOf(mount), permissions(statSync(lowest)))
  }

  /** A socket cannot be reached through an overlay. The type of a bind mount is its source. */
  #bindSockets(mount: OverlayMount): void {
    const { id, target } = mount
    for (const socket of this.#layout.sockets ?? [])
      if (showsReal(mount) && isWithin(socket, [target]) && tryLstat(socket)?.isSocket() === true)
        this.launcher.send(['mount', `${id}/real/${relative(target, socket)}`, socket, MS_BIND, ''])
  }
}

/** A directory with a mount point below it cannot be a lower layer. If it is scratch space, the real one is shared. */
function planMounts(layout: ViewLayout): { readonly mounts: OverlayMount[]; readonly shared: string[] } {
  const points = mountPoints()
  const staged = layout.snapshot === undefined ? [] : ['inputs', 'snapshot']
  const mounts: OverlayMount[] = []
  const shared = [...layout.caches]
  for (const role of ['recorded', 'temporary', 'imported', 'hidden'] as const) {
    for (const target of layout[role]) {
      const below = points.find(point => point.startsWith(`${target}/`))
      const add = (hasReal: boolean): void =>
        void mounts.push({ id: mounts.length, target, role, lower: hasReal ? [...staged, 'real'] : staged, dirty: [] })
      if (role === 'imported') {
        const covered = mounts.map(mount => mount.target)
        if (!isWithin(target, covered)) add(below === undefined && existsSync(`${target}/.`))
      } else if (role === 'hidden' || (role === 'recorded' && layout.snapshot !== undefined)) add(false)
      else if (below === undefined) add(true)
      else if (role === 'recorded') throw new Error(`${below} is a mount point`)
      else shared.push(target)
    }
  }
  return { mounts, shared }
}
