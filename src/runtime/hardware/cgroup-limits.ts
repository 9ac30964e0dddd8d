import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { readMounts } from '../../fs/mounts.ts'

/** This process's cgroup limits. Infinity means unlimited. */
export interface CgroupLimits {
  /** CPU quota in cores, possibly fractional */
  readonly quotaCores: number
  /** logical CPUs in the cpuset */
  readonly cpus: number
  readonly memoryBytes: number
}

/**
 * Reads the tightest limits across this process's cgroup (v1 or v2) and its ancestors. Uses mountinfo, so it also
 * works in containers.
 * @param root directory containing /proc and /sys
 */
export async function cgroupLimits(root = '/'): Promise<CgroupLimits> {
  const mounts = await cgroupMounts(join(root, 'proc/self/mountinfo'))
  const own = parseOwn(await textOf(join(root, 'proc/self/cgroup')))
  const lowestLimit = async (controller: string, v1: LimitReader, v2: LimitReader): Promise<number> => {
    const found = mounts.flatMap(mount => {
      const path = mount.v2 || mount.controllers.includes(controller) ? own.get(mount.v2 ? '' : controller) : undefined
      const read = mount.v2 ? v2 : v1
      return path === undefined ? [] : dirsOf(mount, path).map(async dir => await read(join(root, dir)))
    })
    return Math.min(Infinity, ...(await Promise.all(found)))
  }
  const [quotaCores, cpus, memoryBytes] = await Promise.all([
    lowestLimit('cpu', quotaV1, quotaV2),
    lowestLimit(
      'cpuset',
      cpusIn('cpuset.effective_cpus', 'cpuset.cpus'),
      cpusIn('cpuset.cpus.effective', 'cpuset.cpus')
    ),
    // The kernel throttles above memory.high, so memory beyond it cannot be offered.
    lowestLimit('memory', smallest('memory.limit_in_bytes'), smallest('memory.max', 'memory.high'))
  ])
  return { quotaCores, cpus, memoryBytes }
}

/** A cgroup of this process, or an ancestor. */
export interface CgroupDirectory {
  readonly dir: string
  readonly isV2: boolean
  /** 0 for the process's own cgroup */
  readonly depth: number
  /** v1: the hierarchy's controllers; v2: those enabled for children */
  readonly controllers: readonly string[]
}

/** This process's cgroups and their visible ancestors. */
export async function ownCgroups(): Promise<readonly CgroupDirectory[]> {
  const mounts = await cgroupMounts()
  const own = parseOwn(await textOf('/proc/self/cgroup'))
  const found = mounts.flatMap(mount => {
    const path = own.get(mount.v2 ? '' : (mount.controllers.find(name => own.has(name)) ?? '-'))
    const dirs = path === undefined ? [] : [...dirsOf(mount, path)].reverse()
    return dirs.map(async (dir, depth) => ({
      dir,
      depth,
      isV2: mount.v2,
      controllers: mount.v2 ? (await textOf(join(dir, 'cgroup.subtree_control'))).split(' ') : mount.controllers
    }))
  })
  return await Promise.all(found)
}

interface CgroupMount {
  readonly v2: boolean
  /** the cgroup that is mounted there */
  readonly root: string
  /** the mount point */
  readonly at: string
  readonly controllers: readonly string[]
}

type LimitReader = (dir: string) => Promise<number>

const quotaV2: LimitReader = async dir => {
  const [quota, period] = (await textOf(join(dir, 'cpu.max'))).split(/\s+/).map(Number)
  return share(quota, period)
}

const quotaV1: LimitReader = async dir =>
  share(Number(await textOf(join(dir, 'cpu.cfs_quota_us'))), Number(await textOf(join(dir, 'cpu.cfs_period_us'))))

function share(quota: number | undefined, period: number | undefined): number {
  return quota !== undefined && period !== undefined && quota > 0 && period > 0 ? quota / period : Infinity
}

function smallest(...names: readonly string[]): LimitReader {
  return async dir => {
    const limits = await Promise.all(names.map(async name => Number(await textOf(join(dir, name)))))
    return Math.min(...limits.filter(bytes => bytes > 0))
  }
}

/** The number of CPUs in the first of these files that has one. */
function cpusIn(...names: readonly string[]): LimitReader {
  return async dir => {
    for (const name of names) {
      const count = parseCpuList(await textOf(join(dir, name))).length
      if (count > 0) return count
    }
    return Infinity
  }
}

/** The CPUs in a list like `0-3,8`; none for other text. */
export function parseCpuList(list: string): readonly number[] {
  const ranges = list
    .trim()
    .split(',')
    .map(part => /^(\d{1,5})(?:-(\d{1,5}))?$/.exec(part))
  if (!ranges.every(range => range !== null)) return []
  return ranges.flatMap(([, first, last = first]) =>
    Array.from({ length: Number(last) - Number(first) + 1 }, (_, i) => Number(first) + i)
  )
}

async function cgroupMounts(file?: string): Promise<readonly CgroupMount[]> {
  return (await readMounts(file))
    .filter(({ type }) => type === 'cgroup' || type === 'cgroup2')
    .map(({ type, root, at, options }) => ({ v2: type === 'cgroup2', root, at, controllers: options }))
}

/** Parses /proc/self/cgroup into paths by controller. The v2 entry has the empty key. */
function parseOwn(text: string): ReadonlyMap<string, string> {
  const paths = new Map<string, string>()
  for (const [, controllers = '', path = ''] of text.matchAll(/^\d+:([^:\n]*):(.*)$/gm))
    for (const name of controllers.split(',')) paths.set(name, path)
  return paths
}

/** Directories of the cgroup and its ancestors, or just the mount point if they are not visible. */
function dirsOf({ root, at }: CgroupMount, path: string): readonly string[] {
  const above = root === '/' ? '' : root
  const below = path === root || !path.startsWith(`${above}/`) || path.includes('..') ? '' : path.slice(above.length)
  const parts = below.split('/').filter(part => part !== '')
  return Array.from({ length: parts.length + 1 }, (_, i) => join(at, ...parts.slice(0, i)))
}

/** Empty if there is no such cgroup or controller, which means no limit. */
async function textOf(path: string): Promise<string> {
  return (await readFile(path, 'utf8').catch(() => '')).trim()
}
