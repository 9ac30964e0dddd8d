import { constants, type Stats } from 'node:fs'
import { chmod, copyFile, lchown, lstat, mkdir, opendir, readlink, symlink, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Limits } from '../../model/task.ts'
import { MIB } from '../../model/units.ts'
import type { ResultArea, ResultAreas } from '../result-area.ts'
import type { Mount } from '../task-dirs.ts'
import { UNMOUNTABLE_NAME } from './app-overlay.ts'
import { tmpBytes } from './container-spec.ts'

// Docker fills a new volume with the image's files. Here each container gets a copy of them, and what is too large to
// copy is mounted read-only. All runtimes follow one plan, so results compare.

/** The most that is copied for one container. */
export const MAX_COPY = { bytes: 32 * MIB, entries: 2000 } as const
/** Each mount slows the start of a container. */
const MAX_MOUNTS = 256
/** A large directory above this depth is copied in part, so that `~/.cache` stays writable beside a model in it. */
const MAX_SPLIT_DEPTH = 2
const MAX_NEW_FILES = 100_000

interface PlannedEntry {
  /** absolute in the container */
  readonly path: string
  readonly stats: Stats
  /** mounted instead of copied */
  readonly isReadOnly?: true
}

/** The entries of each volume, parents first. */
export type CopyPlan = ReadonlyMap<string, readonly PlannedEntry[]>

/**
 * @param root the host directory that the paths are below
 * @param others volumes that are mounted separately
 */
export async function planCopies(root: string, paths: readonly string[], others: readonly string[]): Promise<CopyPlan> {
  const planner = new Planner(root, new Set([...paths, ...others]))
  const plan = new Map<string, readonly PlannedEntry[]>()
  for (const path of paths.toSorted()) plan.set(path, await planner.plan(await planner.entryAt(path), 0))
  return plan
}

class Planner {
  readonly #root: string
  readonly #volumes: ReadonlySet<string>
  readonly #left: Record<'bytes' | 'entries' | 'mounts', number> = { ...MAX_COPY, mounts: MAX_MOUNTS }

  constructor(root: string, volumes: ReadonlySet<string>) {
    this.#root = root
    this.#volumes = volumes
  }

  async entryAt(path: string): Promise<PlannedEntry> {
    return { path, stats: await lstat(join(this.#root, path)) }
  }

  async plan(entry: PlannedEntry, depth: number): Promise<readonly PlannedEntry[]> {
    if (entry.stats.isSymbolicLink() || (depth > 0 && this.#volumes.has(entry.path))) return [entry]
    const whole = await this.#takeWhole(entry)
    if (whole !== undefined) return whole
    const maySplit = entry.stats.isDirectory() && depth < MAX_SPLIT_DEPTH
    const children = maySplit ? await this.#children(entry.path, this.#left.mounts) : undefined
    if (children === undefined || children.some(({ path }) => UNMOUNTABLE_NAME.test(path)))
      return [{ ...entry, isReadOnly: true }]
    this.#left.mounts -= children.length
    const planned = [entry]
    for (const child of children) planned.push(...(await this.plan(child, depth + 1)))
    return planned
  }

  /** Returns the entry and all below it, if they fit. */
  async #takeWhole(top: PlannedEntry): Promise<readonly PlannedEntry[] | undefined> {
    const found = [top]
    let bytes = 0
    for (const { path, stats } of found) {
      if (stats.isFile()) bytes += stats.size
      if (bytes > this.#left.bytes) return undefined
      if (!stats.isDirectory() || (path !== top.path && this.#volumes.has(path))) continue
      const children = await this.#children(path, this.#left.entries - found.length + 1)
      if (children === undefined) return undefined
      found.push(...children)
    }
    this.#left.bytes -= bytes
    this.#left.entries -= found.length - 1
    return found
  }

  /** Sorted. Undefined if there are more than `max`. */
  async #children(path: string, max: number): Promise<readonly PlannedEntry[] | undefined> {
    const names: string[] = []
    for await (const { name } of await opendir(join(this.#root, path))) if (names.push(name) > max) return undefined
    return await Promise.all(names.sort().map(async name => await this.entryAt(`${path}/${name}`)))
  }
}

export interface VolumeCopies {
  readonly mounts: readonly Mount[]
  readonly area: ResultArea
}

/**
 * Makes the copies in a new area, which the caller must release. Never reuse one: an app can put a symlink in the
 * place of a mount point.
 */
export async function makeCopies(
  root: string,
  plan: CopyPlan,
  areas: ResultAreas,
  limits: Limits
): Promise<VolumeCopies> {
  const area = await areas.acquire({ bytes: 2 * MAX_COPY.bytes + tmpBytes(limits), files: MAX_NEW_FILES })
  try {
    const { uid, gid } = await lstat(area.path)
    const mounts: Mount[] = []
    for (const [i, [volume, entries]] of [...plan].entries()) {
      const hostOf = (path: string): string => join(area.path, String(i), path.slice(volume.length))
      for (const entry of entries) {
        const { path: target, isReadOnly } = entry
        await copyEntry(join(root, target), hostOf(target), entry)
        if (isReadOnly) mounts.push({ host: join(root, target), target, writable: false })
        else if (target === volume) mounts.push({ host: hostOf(target), target, writable: true })
      }
      if (process.getuid?.() === 0) for (const { path } of entries.toReversed()) await lchown(hostOf(path), uid, gid)
    }
    return { mounts, area }
  } catch (error) {
    await areas.release(area)
    throw error
  }
}

async function copyEntry(from: string, to: string, { stats, isReadOnly }: PlannedEntry): Promise<void> {
  if (stats.isSymbolicLink()) return await symlink(await readlink(from), to)
  if (stats.isDirectory()) await mkdir(to)
  else if (isReadOnly) await writeFile(to, '')
  else await copyFile(from, to, constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE)
  // an engine's tmpfs takes the mode of the directory that it covers
  await chmod(to, stats.mode & (stats.isDirectory() ? 0o1777 : 0o755))
  // Python's bytecode cache depends on it
  if (stats.isFile()) await utimes(to, stats.atime, stats.mtime)
}
