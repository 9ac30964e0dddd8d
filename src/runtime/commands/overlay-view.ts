import { chmodSync, existsSync, mkdirSync, statSync, symlinkSync } from 'node:fs'
import { join, relative } from 'node:path'
import { isWithin } from '../host/machine-programs.ts'
import type { ChangeSet } from './change-set.ts'
import { reportDiscarded } from './discarded.ts'
import { CAN_MOUNT, Launcher } from './launcher.ts'
import { mountPoints, sandboxArgs } from './sandbox.ts'
import { directoryEntries, isSameEntry, StagingArea } from './staging-area.ts'
import { type FoundFile, listNames, listTree, permissions } from './tree.ts'
import { readUpperLayer } from './upper-layer.ts'
import type { CommandInputs, ViewLayout, View } from './view.ts'

const MS_RDONLY = 1
const MS_BIND = 4096

interface Mount {
  /** names its directory in the slot's, which is the launcher's working directory */
  readonly id: number
  readonly target: string
  readonly role: 'recorded' | 'temporary' | 'caches' | 'imported' | 'hidden'
  /** this machine's own directory is the lowest layer */
  readonly showsReal: boolean
  mountedAt?: number
  /** names to remove from the upper layer */
  dirty: readonly string[]
}

/** A copy-on-write view: the launcher mounts overlays inside bubblewrap and remounts those that were written to. */
export class OverlayView implements View {
  readonly launcher: Launcher
  readonly cwd: string
  readonly #layout: ViewLayout
  readonly #dir: string
  /** outermost first */
  readonly #mounts: readonly Mount[]
  readonly #inputs: StagingArea | undefined
  #resetAt = 0
  #hasReportedCaches = false

  /** Throws, or its launcher fails, where no overlay can be mounted. */
  constructor(layout: ViewLayout, dir: string) {
    if (!CAN_MOUNT) throw new Error('this system has no overlay file system')
    this.#layout = layout
    this.#dir = dir
    this.cwd = layout.cwd
    this.#inputs = layout.snapshot === undefined ? undefined : new StagingArea(join(dir, 'inputs'))
    const { mounts, shared } = planMounts(layout)
    this.#mounts = mounts
    const overlays = mounts.filter(({ role }) => role !== 'hidden')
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
      ...overlays.flatMap(({ id, target, showsReal }) => (showsReal ? bind(target, `${id}/real`) : []))
    ]
    this.launcher = new Launcher(sandbox, dir, layout)
    this.launcher.send(['unshare'])
    // one lower layer may not contain another, unless it is wrapped in a file system of its own
    for (const { id, target, showsReal } of overlays) {
      if (!showsReal || layout.snapshot === undefined || !isWithin(dir, [target])) continue
      mkdirSync(join(dir, `${id}/empty`))
      this.launcher.send(['mount', 'tmpfs', `${id}/empty`, MS_RDONLY, ''])
      this.launcher.send(['mount', 'overlay', `${id}/real`, MS_RDONLY, `userxattr,lowerdir=${id}/real:${id}/empty`])
    }
  }

  async reset({ entries, ...inputs }: CommandInputs): Promise<void> {
    const { snapshot } = this.#layout
    const seesCommits = this.#layout.seesCommits || inputs.seesCommits === true
    this.#resetAt = Date.now()
    const changed = await this.#inputs?.update([
      ...directoryEntries(this.#mounts.map(({ target }) => target)),
      ...entries.filter(
        entry => entry.kind === 'directory' || !isSameEntry(entry, snapshot?.staged.get(entry.path)?.entry)
      )
    ])
    const restaged = new Set(changed?.map(path => this.#mounts.findLast(({ target }) => isWithin(path, [target]))))
    // a bytecode cache may belong to inputs that are gone now
    for (const mount of restaged)
      if (mount?.role === 'recorded') mount.dirty = listNames(`${this.#dir}/${mount.id}/upper`)
    const isStale = (mount: Mount): boolean =>
      mount.mountedAt === undefined ||
      mount.dirty.length > 0 ||
      restaged.has(mount) ||
      (seesCommits && mount.role === 'recorded')
    const stale = this.#mounts.filter(isStale).map(({ target }) => target)
    const affected = this.#mounts.filter(({ target }) => isWithin(target, stale))
    for (const { target, mountedAt } of affected.toReversed())
      if (mountedAt !== undefined) this.launcher.send(['umount', target])
    for (const mount of affected) this.#mount(mount)
  }

  written(): FoundFile[] {
    return this.#mounts.flatMap(({ id, target, role }) =>
      role === 'recorded' ? listTree(`${this.#dir}/${id}/upper`, target) : []
    )
  }

  async collect(changes: ChangeSet): Promise<void> {
    const staged = [this.#inputs, this.#layout.snapshot].flatMap(area => area?.dir ?? [])
    for (const mount of this.#mounts) {
      const { id, target, role, showsReal, mountedAt = 0 } = mount
      const upper = `${this.#dir}/${id}/upper`
      if (role === 'temporary') {
        mount.dirty = listNames(upper)
        // for a project that is itself in /tmp, a write to "../results" is hardly meant to be temporary
        for (const path of mount.dirty.map(name => join(target, name)))
          if (isWithin(this.cwd, [path]))
            changes.notes.push(`writes to ${path} outside the current directory were discarded; add --write DIR`)
      } else if (role === 'recorded') {
        const listXattrs = async (): Promise<string> => await this.launcher.ask(['xattrs', `${id}/upper`])
        const lower = showsReal ? { lowerPrefixes: [''], mountedAt } : { lowerPrefixes: staged, mountedAt: Infinity }
        mount.dirty = await readUpperLayer({ target, upper, listXattrs, ...lower }, changes)
      }
    }
    this.#collectDiscarded(changes)
  }

  /** Caches grow during a job. After their first report, they are searched only for what a command may have moved. */
  #collectDiscarded(changes: ChangeSet): void {
    const checksCaches = this.#layout.isPersistent !== true && (!this.#hasReportedCaches || changes.hasRemovals)
    for (const { id, target, role, dirty } of this.#mounts) {
      const upper = `${this.#dir}/${id}/upper`
      if (role === 'temporary' && dirty.length > 0) reportDiscarded(upper, target, changes)
      if (role !== 'caches' || !checksCaches || listNames(upper).length === 0) continue
      reportDiscarded(upper, target, changes, this.#resetAt)
      this.#hasReportedCaches = true
    }
  }

  /** Layers get short relative names: they need no escaping, and still resolve once the slot's directory is hidden. */
  #createLayers({ id, target, showsReal }: Mount): void {
    const { snapshot } = this.#layout
    const dir = join(this.#dir, String(id))
    for (const name of ['upper', 'work']) mkdirSync(join(dir, name), { recursive: true })
    if (snapshot !== undefined) {
      mkdirSync(snapshot.dir + target, { recursive: true })
      for (const name of ['inputs', 'snapshot']) symlinkSync(`../${name}${target}`, join(dir, name))
    }
    chmodSync(join(dir, 'upper'), permissions(statSync(showsReal ? target : `${snapshot?.dir}${target}`)))
  }

  #mount(mount: Mount): void {
    const { id, target, role, showsReal, dirty } = mount
    // file times have fractions of a millisecond
    mount.mountedAt = Date.now() + 1
    mount.dirty = []
    if (role === 'hidden') return this.launcher.send(['mount', 'tmpfs', target, MS_RDONLY, 'mode=700'])
    const lower = [...(this.#inputs === undefined ? [] : ['inputs', 'snapshot']), ...(showsReal ? ['real'] : [])]
    const options = `userxattr,lowerdir=${lower.map(name => `${id}/${name}`).join(':')}`
    if (role === 'imported') return this.launcher.send(['mount', 'overlay', target, MS_RDONLY, options])
    for (const name of dirty) this.launcher.send(['remove', `${id}/upper/${name}`])
    // Without "volatile" each unmount would sync the disk. It leaves a marker that prevents the next mount.
    this.launcher.send(['remove', `${id}/work/work`])
    this.launcher.send(['mount', 'overlay', target, 0, `${options},upperdir=${id}/upper,workdir=${id}/work,volatile`])
    // A socket cannot be reached through an overlay. The type of a bind mount is its source.
    for (const socket of this.#layout.sockets ?? [])
      if (role === 'temporary' && showsReal && isWithin(socket, [target]) && existsSync(socket))
        this.launcher.send(['mount', `${id}/real/${relative(target, socket)}`, socket, MS_BIND, ''])
  }
}

/** A directory with a mount point below it cannot be a lower layer. If it is scratch space, the real one is shared. */
function planMounts(layout: ViewLayout): { readonly mounts: Mount[]; readonly shared: string[] } {
  const points = mountPoints()
  const mounts: Mount[] = []
  const shared: string[] = []
  for (const role of ['recorded', 'temporary', 'caches', 'imported', 'hidden'] as const) {
    for (const target of layout[role]) {
      const below = points.find(point => point.startsWith(`${target}/`))
      const add = (showsReal: boolean): void =>
        void mounts.push({ id: mounts.length, target, role, showsReal, dirty: [] })
      if (role === 'imported') {
        if (
          !isWithin(
            target,
            mounts.map(mount => mount.target)
          )
        )
          add(below === undefined && existsSync(`${target}/.`))
      } else if (role === 'hidden' || (role === 'recorded' && layout.snapshot !== undefined)) add(false)
      else if (below === undefined) add(true)
      else if (role === 'recorded') throw new Error(`${below} is a mount point`)
      else shared.push(target)
    }
  }
  return { mounts: mounts.sort((a, b) => a.target.length - b.target.length), shared }
}
