import { chmodSync, mkdirSync, mkdtempSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { isWithin } from '../../../fs/entries.ts'
import type { PathChange } from '../../../model/command.ts'
import { errorMessage } from '../../../model/errors.ts'
import type { EntryStamp } from '../../../protocol/caller-files.ts'
import type { ChangeSet } from '../change-set.ts'
import { Launcher } from '../launcher.ts'
import { type OverlayMount, MS_BIND, Overlays } from '../overlays.ts'
import { sandboxArgs } from '../sandbox.ts'
import { type FoundFile, listNames, removeEntry } from '../../shared/tree.ts'
import { OPAQUE } from '../upper-layer.ts'
import type { Xattrs } from '../xattrs.ts'
import { type CallerAccess, type CommandInputs, MAX_VIEW_AGE_MS, type View, type ViewLayout } from '../view.ts'
import { CallerLowerLayer } from './lower-layer.ts'
import { type Obstacle, obstacleOf, SlotWatch } from './slot-watch.ts'

const MS_REC = 16384
const MACHINE_MOUNTS = ['/proc', '/sys', '/dev']

/**
 * A view whose root is the caller's file system, with the same overlays as on the caller's machine.
 *
 * The launcher keeps this machine's root. The caller's is mounted on top of that, where `/..` leads to it, and each
 * command changes its root to there. Unlike a plain chroot, this leaves commands able to create user namespaces.
 */
export class CallerView implements View {
  readonly launcher: Launcher
  readonly cwd: string
  readonly pathPrefix = '/..'
  readonly recorded: readonly string[]
  readonly #caller: CallerAccess
  readonly #isPersistent: boolean
  readonly #dir: string
  readonly #overlays: Overlays
  readonly #watch: SlotWatch

  constructor(layout: ViewLayout, caller: CallerAccess, dir: string) {
    const { root, uid, gid } = caller
    this.cwd = layout.cwd
    this.#caller = caller
    this.#isPersistent = layout.isPersistent === true
    this.#dir = dir
    const mounts = (['recorded', 'temporary'] as const)
      .flatMap(role => layout[role].map(target => ({ role, target })))
      .map((mount, id): OverlayMount => ({ ...mount, id, lower: ['real'], dirty: [] }))
    this.#overlays = new Overlays(layout, dir, mounts, this.pathPrefix)
    this.recorded = mounts.map(({ target }) => target)
    this.#watch = new SlotWatch(
      this.recorded,
      () => this.launcher.send(['signal', 'KILL']),
      async () => await this.#forgetStale()
    )
    this.#watch.keepsVersions = layout.network && !this.#isPersistent
    mkdirSync(join(dir, 'root'))
    for (const { id, target } of mounts) symlinkSync(`../root${target}`, `${dir}/${id}/real`)
    const writable = [...(layout.writableMounts ?? [])]
    const sandbox = [
      ...root.mount.enter,
      ...sandboxArgs({ network: layout.network }, [dir, ...writable.map(([source]) => source)], []),
      ...['--unshare-user', '--uid', String(uid), '--gid', String(gid), '--cap-add', 'ALL'],
      ...['--bind', root.mount.path, join(dir, 'root'), '--chdir', dir]
    ]
    this.launcher = new Launcher(sandbox, dir, layout)
    root.watches.set(this.launcher.pid, this.#watch)
    void this.launcher.closed.then(() => root.watches.delete(this.launcher.pid))
    this.launcher.send(['unshare'])
    this.launcher.send(['mount', 'root', '/', MS_BIND, ''])
    for (const [source, target] of [...MACHINE_MOUNTS.map(path => [path, path] as const), ...writable])
      this.launcher.send(['mount', source, this.pathPrefix + target, MS_BIND | MS_REC, ''])
    this.launcher.send(['chroot', this.pathPrefix])
  }

  /** Why the outcome of the last command or request cannot be used. */
  get obstacle(): Obstacle | undefined {
    return this.#watch.obstacle
  }

  async reset({ epoch = 1 }: CommandInputs): Promise<void> {
    const { root } = this.#caller
    await root.catchUp(epoch, MAX_VIEW_AGE_MS)
    for (const mount of this.#overlays.mounts) {
      if (mount.mountedAt !== undefined) continue
      // with its listing, a command can create files there while the caller is unreachable
      const directory = await (mount.role === 'recorded' ? root.tree.list(mount.target) : root.tree.find(mount.target))
      const mode = directory?.attributes.mode ?? 0o755n
      chmodSync(this.#overlays.upperOf(mount), Number(mode & 0o7777n) | 0o700)
    }
    const stale = this.#staleMounts()
    // the parents of a bytecode cache would bring a removed directory back
    if (this.#watch.hasRemovedDirectory)
      for (const mount of stale) mount.dirty = listNames(this.#overlays.upperOf(mount))
    this.#watch.clear()
    this.#overlays.remount(this.launcher, mount => stale.includes(mount))
  }

  /** The counterpart of `reset` for a process that goes on. Resolves with false if it has to be replaced. */
  async catchUp({ epoch = 1 }: CommandInputs): Promise<boolean> {
    await this.#caller.root.catchUp(epoch)
    const stale = this.#staleMounts()
    const { hasRemovedDirectory, obstacle } = this.#watch
    const changed = [...this.#watch.changed].filter(path => this.#caller.root.tree.known(path)?.children === undefined)
    this.#watch.clear()
    if (hasRemovedDirectory || obstacle !== undefined || (await this.#holdsAny(changed))) return false
    if (stale.length > 0) await this.#dropCachedNames(stale)
    return true
  }

  /**
   * Takes collected files out of the upper layers, so that a process that goes on sees the caller's versions of them.
   * Resolves with false if it has to be replaced.
   */
  async handOver(changes: readonly PathChange[]): Promise<boolean> {
    const paths = changes.map(({ path }) => resolve(this.cwd, path))
    if (changes.some(({ kind }) => kind !== 'file') || (await this.#holdsAny(paths))) return false
    for (const mount of this.#overlays.mounts.filter(({ role }) => role === 'recorded')) {
      const own = paths.filter(path => isWithin(path, [mount.target]))
      for (const path of own) removeEntry(this.#overlays.upperOf(mount) + path.slice(mount.target.length))
      if (own.length > 0) await this.#dropCachedNames([mount])
    }
    this.#caller.root.expire()
    return true
  }

  async refresh(): Promise<void> {
    await this.#caller.root.catchUp(1, 0)
    this.#watch.unpinAll()
    await this.#forgetStale()
    await this.#dropCachedNames(this.#staleMounts())
  }

  written(): FoundFile[] {
    return this.#overlays.written()
  }

  async collect(changes: ChangeSet): Promise<void> {
    const recorded = this.#overlays.mounts.filter(({ role }) => role === 'recorded' || !this.#isPersistent)
    let scratch: string | undefined
    const scratchDirectory = (): string => (scratch ??= mkdtempSync(join(this.#dir, 'lower-')))
    const lower = new CallerLowerLayer(this.#caller.root, scratchDirectory, !this.#isPersistent, changes.newDirectories)
    try {
      for (const mount of recorded)
        await lower
          .load(this.#overlays.upperOf(mount), mount.target, this.#opacityIn(mount))
          .catch((error: unknown) => {
            this.#watch.obstacle ??= obstacleOf(lower.current, errorMessage(error))
          })
      // The version that the command saw is gone. For an observed file, the client decides whether that matters.
      const outdated = [...lower.dependencies].filter(
        dependency => this.#watch.changed.has(dependency) || lower.gone.has(dependency)
      )
      for (const dependency of outdated) changes.outdated.add(dependency)
      const path = outdated.find(
        dependency => changes.observed?.has(dependency) !== true && !lower.isEmptyFile(dependency)
      )
      if (path !== undefined) this.#watch.obstacle ??= { kind: 'changed', path }
      if (this.#watch.obstacle === undefined) await this.#overlays.collect(this.launcher, changes, () => lower)
    } finally {
      if (scratch !== undefined) removeEntry(scratch)
    }
  }

  /** The stamps of the files that these changes replace, if no process here has read them. */
  unreadVersions(changes: readonly PathChange[]): Record<string, EntryStamp> {
    const found = changes.flatMap(({ path }) => {
      const node = this.#caller.root.tree.known(resolve(this.cwd, path))
      return node === undefined || node.wasRead || node.children !== undefined ? [] : [[path, node.entry[0]] as const]
    })
    return Object.fromEntries(found)
  }

  #opacityIn({ id, target }: OverlayMount): (path: string) => Promise<boolean> {
    let xattrs: ReadonlyMap<string, Xattrs> | undefined
    return async path => {
      xattrs ??= await this.launcher.xattrsBelow(`${id}/upper`)
      return xattrs.get(path.slice(target.length + 1))?.has(OPAQUE) === true
    }
  }

  /** An overlay remembers absent names, whatever its lower layer says. */
  #staleMounts(): OverlayMount[] {
    const changed = [...this.#watch.changed]
    return this.#overlays.mounts.filter(({ target }) => changed.some(path => isWithin(path, [target])))
  }

  /** Another slot's refresh must not end this one's command. */
  async #forgetStale(): Promise<void> {
    if (this.#watch.stale.size === 0 || this.#isPersistent || !this.launcher.isRunning) return
    const forget = async (): Promise<void> => {
      const held = await this.#heldPaths()
      await this.#dropCachedNames(this.#staleMounts())
      this.#watch.forgetStale(held)
    }
    // It fails only if the launcher has ended, which the command's run reports.
    await forget().catch(() => undefined)
  }

  async #dropCachedNames(mounts: readonly OverlayMount[]): Promise<void> {
    this.#overlays.dropCachedNames(this.launcher, mounts)
    await this.launcher.ask(['ping'])
  }

  async #holdsAny(paths: readonly string[]): Promise<boolean> {
    const held = paths.length === 0 ? undefined : await this.#heldPaths()
    return paths.some(path => held?.has(path))
  }

  /** The files that processes have open or mapped. */
  async #heldPaths(): Promise<ReadonlySet<string>> {
    return new Set((await this.launcher.ask(['held'])).split('\0').map(path => path.replace(/ \(deleted\)$/, '')))
  }
}
