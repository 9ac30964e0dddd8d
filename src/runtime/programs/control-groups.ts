import { chmod, mkdir, readdir, readFile, rmdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { type CgroupDirectory, ownCgroups } from '../hardware/cgroup-limits.ts'
import { cpuWeight, isOwnerGone, ownerMark, signalProcess } from '../processes.ts'

export interface GroupLimits {
  readonly memoryBytes: number
  /** may be a fraction */
  readonly cores: number
  readonly processes: number
  /** 0 to 19; sets the cgroup's CPU weight, since process niceness applies only within a cgroup */
  readonly niceness: number
}

/** What a task has used so far. */
export interface GroupUsage {
  readonly cpuMs: number
  readonly peakBytes: number
}

/** The cgroup of one task. */
export interface ControlGroup {
  /** a process that writes "0" to each of these files joins the group */
  readonly joins: readonly string[]
  /** bind mounts that let sandboxed programs read their limits */
  readonly shown: readonly (readonly [from: string, to: string])[]
  usage: () => Promise<GroupUsage>
  /** whether a process was OOM-killed */
  ranOutOfMemory: () => Promise<boolean>
  freeze: (isFrozen: boolean) => Promise<void>
  /** may be a fraction */
  setCores: (cores: number) => Promise<void>
  /** Removes the group once its processes are gone. */
  remove: () => Promise<void>
}

const PREFIX = 'nightshift-'
/** Our cgroup names: the node's `ownerMark` and a counter. */
const GROUP_NAME = new RegExp(`^${PREFIX}(\\d+-\\d+(?:n\\d+)?)-\\d+$`)
let nextGroupId = 0

/** Creates task cgroups under cgroup v1 or v2. */
export class ControlGroups {
  readonly #bases: readonly CgroupDirectory[]
  readonly #mark: string

  private constructor(bases: readonly CgroupDirectory[], mark: string) {
    this.#bases = bases
    this.#mark = mark
  }

  /**
   * Undefined without permission to create cgroups, as for most users. Removes those left by crashed nodes.
   * @param mark this process's mark, used in cgroup names
   */
  static async open(mark = ownerMark()): Promise<ControlGroups | undefined> {
    if (process.platform !== 'linux') return undefined
    for (const groups of ControlGroups.candidates(await ownCgroups(), mark)) {
      for (const base of groups.#bases) await removeStaleGroups(base.dir)
      try {
        const group = await groups.make({ memoryBytes: 64 * 1024 ** 2, cores: 1, processes: 16, niceness: 0 })
        await group.remove()
        return groups
      } catch {
        // not delegated to us; try the next
      }
    }
    return undefined
  }

  /** Parent cgroups with the required controllers, best first. They may not be writable. */
  static candidates(found: readonly CgroupDirectory[], mark: string): readonly ControlGroups[] {
    return [basesV1(found), ...basesV2(found)]
      .filter(bases => bases.length > 0)
      .map(bases => new ControlGroups(bases, mark))
  }

  /** False under systemd before 252, which delegates only `memory` and `pids` to users. */
  get limitsCpu(): boolean {
    return this.#bases.some(hasCpu)
  }

  async make(limits: GroupLimits): Promise<ControlGroup> {
    const name = `${PREFIX}${this.#mark}-${nextGroupId++}`
    const dirs = new Map<string, string>()
    for (const { dir, controllers } of this.#bases) {
      const path = join(dir, name)
      for (const controller of controllers) dirs.set(controller, path)
    }
    const all = [...new Set(dirs.values())]
    try {
      for (const path of all) {
        await mkdir(path)
        // let the task read its limits
        await chmod(path, 0o755)
      }
      const group = this.#bases[0]?.isV2 === true ? groupV2(all[0] ?? '', this.limitsCpu) : groupV1(dirs)
      await group.limit(limits)
      await group.setCores(limits.cores)
      return group
    } catch (error) {
      for (const path of all) await rmdir(path).catch(() => undefined)
      throw error
    }
  }
}

export const REQUIRED_CONTROLLERS = ['memory', 'pids'] as const

const hasCpu = ({ controllers }: CgroupDirectory): boolean => controllers.includes('cpu')

/** In v1 each controller has its own hierarchy, and task cgroups can be children of ours. */
function basesV1(found: readonly CgroupDirectory[]): readonly CgroupDirectory[] {
  const own = found.filter(({ isV2, depth }) => !isV2 && depth === 0)
  const wanted = [...REQUIRED_CONTROLLERS, 'cpu', 'cpuacct', 'freezer']
  const bases = own.filter(({ controllers }) => controllers.some(name => wanted.includes(name)))
  return wanted.every(name => bases.some(({ controllers }) => controllers.includes(name))) ? bases : []
}

/** v2's "no internal processes" rule means task cgroups must be siblings of ours, or higher up. */
function basesV2(found: readonly CgroupDirectory[]): readonly (readonly CgroupDirectory[])[] {
  return found
    .filter(({ isV2, controllers }) => isV2 && REQUIRED_CONTROLLERS.every(name => controllers.includes(name)))
    .sort((a, b) => Number(hasCpu(b)) - Number(hasCpu(a)) || a.depth - b.depth)
    .map(base => [base])
}

/** Kills the processes of crashed nodes and removes their cgroups. */
async function removeStaleGroups(dir: string): Promise<void> {
  const names = await readdir(dir).catch(() => [] as string[])
  await Promise.all(
    names.map(async name => {
      const [, mark] = GROUP_NAME.exec(name) ?? []
      if (mark === undefined || !isOwnerGone(mark)) return
      const path = join(dir, name)
      // a frozen process cannot exit
      await writeFile(join(path, 'freezer.state'), 'THAWED', { flag: 'r+' }).catch(() => undefined)
      const pids = await readFile(join(path, 'cgroup.procs'), 'utf8').catch(() => '')
      // processes in other PID namespaces are listed as 0, which would signal our own process group
      for (const pid of pids.split('\n').map(Number)) if (pid > 0) signalProcess(pid, 'SIGKILL')
      await removeGroups([path]).catch(() => undefined)
    })
  )
}

/** A cgroup that is still busy after this is left for the next node start. */
const REMOVE_TIMEOUT_MS = 2000

async function removeGroups(paths: readonly string[]): Promise<void> {
  for (const path of paths) {
    for (let waitedMs = 0; ; waitedMs += 5) {
      try {
        await rmdir(path)
        break
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException
        if (code === 'ENOENT') break
        // the cgroup stays busy briefly after its processes exit
        if (code !== 'EBUSY' || waitedMs >= REMOVE_TIMEOUT_MS) throw error
        await delay(5)
      }
    }
  }
}

/** Throws if the cgroup does not exist. */
export async function usageV1(cpu: string, memory: string): Promise<GroupUsage> {
  const [ns, bytes] = await Promise.all([
    readFile(join(cpu, 'cpuacct.usage'), 'utf8'),
    readFile(join(memory, 'memory.max_usage_in_bytes'), 'utf8')
  ])
  return { cpuMs: Number(ns) / 1e6, peakBytes: Number(bytes) }
}

/** Throws if the cgroup does not exist. */
export async function usageV2(group: string): Promise<GroupUsage> {
  const [cpu, bytes] = await Promise.all([
    readFile(join(group, 'cpu.stat'), 'utf8'),
    readFile(join(group, 'memory.peak'), 'utf8').catch(
      async () => await readFile(join(group, 'memory.current'), 'utf8')
    )
  ])
  return { cpuMs: Number(/^usage_usec (\d+)/m.exec(cpu)?.[1] ?? 0) / 1000, peakBytes: Number(bytes) }
}

/** Whether a process in the cgroup was OOM-killed. Throws if the cgroup does not exist. */
export async function hadOomKill(memory: string, isV2: boolean): Promise<boolean> {
  return /^oom_kill [1-9]/m.test(await readFile(join(memory, isV2 ? 'memory.events' : 'memory.oom_control'), 'utf8'))
}

const PERIOD_US = 100_000

/** `limit` sets all but the cores. */
type NewGroup = ControlGroup & { readonly limit: (limits: GroupLimits) => Promise<void> }

/** @param dirs by controller */
function groupV1(dirs: ReadonlyMap<string, string>): NewGroup {
  const all = [...new Set(dirs.values())]
  const dirOf = (controller: string): string => dirs.get(controller) ?? ''
  const write = async (controller: string, file: string, value: number | string): Promise<void> =>
    await writeFile(join(dirOf(controller), file), String(value))
  return {
    joins: all.map(path => join(path, 'cgroup.procs')),
    shown: [...dirs].map(([controller, path]) => [path, `/sys/fs/cgroup/${controller}`]),
    async limit({ memoryBytes, processes, niceness }) {
      await write('cpu', 'cpu.shares', cpuWeight(niceness, 1024))
      await write('memory', 'memory.limit_in_bytes', memoryBytes)
      // missing without swap accounting
      await write('memory', 'memory.memsw.limit_in_bytes', memoryBytes).catch(() => undefined)
      // v1 accounts for socket buffers (including loopback) separately, and only if a limit is set
      await write('memory', 'memory.kmem.tcp.limit_in_bytes', memoryBytes).catch(() => undefined)
      await write('pids', 'pids.max', processes)
    },
    setCores: async cores => await write('cpu', 'cpu.cfs_quota_us', Math.round(cores * PERIOD_US)),
    usage: async () => await usageV1(dirOf('cpuacct'), dirOf('memory')),
    ranOutOfMemory: async () => await hadOomKill(dirOf('memory'), false),
    freeze: async isFrozen => await write('freezer', 'freezer.state', isFrozen ? 'FROZEN' : 'THAWED'),
    remove: async () => await removeGroups(all)
  }
}

function groupV2(dir: string, limitsCpu: boolean): NewGroup {
  const write = async (file: string, value: number | string): Promise<void> =>
    await writeFile(join(dir, file), String(value))
  return {
    joins: [join(dir, 'cgroup.procs')],
    shown: [[dir, '/sys/fs/cgroup']],
    async limit({ memoryBytes, processes, niceness }) {
      if (limitsCpu) await write('cpu.weight', cpuWeight(niceness, 100))
      await write('memory.max', memoryBytes)
      // the file is missing on a kernel without swap
      await write('memory.swap.max', 0).catch(() => undefined)
      await write('memory.oom.group', 1)
      await write('pids.max', processes)
    },
    async setCores(cores) {
      if (limitsCpu) await write('cpu.max', `${Math.round(cores * PERIOD_US)} ${PERIOD_US}`)
    },
    usage: async () => await usageV2(dir),
    ranOutOfMemory: async () => await hadOomKill(dir, true),
    freeze: async isFrozen => await write('cgroup.freeze', isFrozen ? 1 : 0),
    remove: async () => await removeGroups([dir])
  }
}
