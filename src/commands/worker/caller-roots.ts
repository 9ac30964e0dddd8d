import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { tryStat } from '../../fs/entries.ts'
import type { GpuAccess } from '../../model/gpu.ts'
import type { ViewOffer } from '../../protocol/commands.ts'
import { CallerRoot } from '../runtime/caller/root.ts'
import { VIEW_CUDA_CACHE, VIEW_DRIVER_DIRECTORY } from '../shared/environment.ts'
import { SANDBOX_STATE_DIRECTORY } from '../runtime/persistent/persistent-slot.ts'
import { lineage } from '../shared/tree.ts'

const MAX_IDLE_MS = 600_000
/** Name resolution is this machine's. */
const OWN_FILES = ['/etc/resolv.conf', '/etc/hosts', '/etc/hostname']

interface Idle {
  readonly root: CallerRoot
  readonly expiry: NodeJS.Timeout
}

export interface RootLease {
  readonly root: CallerRoot
  /** call once no process uses it */
  readonly release: () => Promise<void>
}

/** A worker's mounts of its callers' file systems. The last one of each kind is kept for a while, for the next job. */
export class CallerRoots {
  readonly #dir: string
  readonly #own: ReadonlyMap<string, string | null>
  readonly #idle = new Map<string, Idle>()

  constructor(dir: string, gpus: readonly GpuAccess[]) {
    this.#dir = dir
    this.#own = ownPaths(gpus)
  }

  /** Rejects with the reason if this machine cannot mount one. */
  async lease(peer: string, isPersistent: boolean, secrets: readonly string[]): Promise<RootLease> {
    // What the kernel has cached is not searched for secrets again.
    const key = `${peer} ${isPersistent} ${secrets.toSorted().join()}`
    const kept = this.#take(key)
    if (kept?.mount.isClosed === true) await kept.close()
    const root =
      kept?.mount.isClosed === false
        ? kept
        : await CallerRoot.open(this.#dir, { reportsWrites: isPersistent, secrets, own: this.#own })
    const release = async (): Promise<void> => {
      const older = this.#take(key)
      root.use(undefined)
      const expiry = setTimeout(() => void this.#close(key).catch(() => undefined), MAX_IDLE_MS).unref()
      this.#idle.set(key, { root, expiry })
      await older?.close()
    }
    return { root, release }
  }

  async close(): Promise<void> {
    for (const key of this.#idle.keys()) await this.#close(key)
  }

  async #close(key: string): Promise<void> {
    await this.#take(key)?.close()
  }

  #take(key: string): CallerRoot | undefined {
    const idle = this.#idle.get(key)
    this.#idle.delete(key)
    clearTimeout(idle?.expiry)
    return idle?.root
  }
}

/** See `CallerTree`. A GPU's libraries must match this machine's kernel driver. */
function ownPaths(gpus: readonly GpuAccess[]): Map<string, string | null> {
  const own = new Map<string, string | null>([[SANDBOX_STATE_DIRECTORY, null]])
  for (const path of OWN_FILES) if (existsSync(path)) own.set(path, path)
  for (const [name, file] of gpus.flatMap(({ driverFiles }) => Object.entries(driverFiles))) {
    const path = isAbsolute(name) ? name : join(VIEW_DRIVER_DIRECTORY, name)
    if (!isAbsolute(name)) for (const directory of lineage(path)) own.set(directory, null)
    own.set(path, file)
    for (const directory of lineage(VIEW_CUDA_CACHE)) own.set(directory, null)
  }
  for (const path of driverDirectories(gpus)) own.set(dirname(path), null).set(path, null)
  return own
}

/** WSL's driver is a whole directory. */
function driverDirectories(gpus: readonly GpuAccess[]): string[] {
  const names = gpus.flatMap(({ driverFiles }) => Object.keys(driverFiles))
  return names.filter(name => isAbsolute(name) && tryStat(name)?.isDirectory() === true)
}

/** What is mounted over the caller's file system for one job, by source. Creates its files in `jobDir`. */
export function ownMounts(
  { accountFiles = {} }: ViewOffer,
  gpus: readonly GpuAccess[],
  jobDir: string
): Map<string, string> {
  const mounts = new Map(driverDirectories(gpus).map(path => [path, path]))
  for (const [path, content] of Object.entries(accountFiles)) {
    const source = join(jobDir, basename(path))
    writeFileSync(source, content, { mode: 0o444 })
    mounts.set(source, path)
  }
  if (gpus.some(({ driverFiles }) => Object.keys(driverFiles).length > 0)) {
    const cache = join(dirname(jobDir), 'cuda-cache')
    mkdirSync(cache, { recursive: true })
    mounts.set(cache, VIEW_CUDA_CACHE)
  }
  return mounts
}
