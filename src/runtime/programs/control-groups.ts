import { chmod, mkdir, readdir, readFile, rmdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { type CgroupDirectory, ownCgroups } from '../hardware/cgroup-limits.ts'
import { isAlive, processMark, cpuWeight, signalProcess } from '../processes.ts'

/** cgroup limits of one task. */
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
/** Our cgroup names: the node's process mark and a counter. */
const GROUP_NAME = new RegExp(`^${PREFIX}(\\d+-\\d+)-\\d+$`)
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
  static async open(mark = processMark() ?? `${process.pid}-0`): Promise<ControlGroups | undefined> {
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
      const group = this.#bases[0]?.isV2 === true ? new GroupV2(all[0] ?? '', this.limitsCpu) : new GroupV1(dirs)
      await group.limit(limits)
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
  const left = names.filter(name => {
    const [, mark] = GROUP_NAME.exec(name) ?? []
    return mark !== undefined && !isAlive(mark)
  })
  await Promise.all(
    left.map(async name => {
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

class GroupV1 implements ControlGroup {
  readonly joins: readonly string[]
  readonly shown: ControlGroup['shown']
  readonly #dirs: ReadonlyMap<string, string>

  constructor(dirs: ReadonlyMap<string, string>) {
    this.#dirs = dirs
    this.joins = [...new Set(dirs.values())].map(path => join(path, 'cgroup.procs'))
    this.shown = [...dirs].map(([controller, path]) => [path, `/sys/fs/cgroup/${controller}`])
  }

  async limit({ memoryBytes, cores, processes, niceness }: GroupLimits): Promise<void> {
    await this.#write('cpu', 'cpu.shares', cpuWeight(niceness, 1024))
    await this.#write('memory', 'memory.limit_in_bytes', memoryBytes)
    // missing without swap accounting
    await this.#write('memory', 'memory.memsw.limit_in_bytes', memoryBytes).catch(() => undefined)
    // v1 accounts for socket buffers (including loopback) separately, and only if a limit is set
    await this.#write('memory', 'memory.kmem.tcp.limit_in_bytes', memoryBytes).catch(() => undefined)
    await this.#write('pids', 'pids.max', processes)
    await this.setCores(cores)
  }

  async setCores(cores: number): Promise<void> {
    await this.#write('cpu', 'cpu.cfs_quota_us', Math.round(cores * PERIOD_US))
  }

  async usage(): Promise<GroupUsage> {
    return await usageV1(this.#dirs.get('cpuacct') ?? '', this.#dirs.get('memory') ?? '')
  }

  async ranOutOfMemory(): Promise<boolean> {
    return await hadOomKill(this.#dirs.get('memory') ?? '', false)
  }

  async freeze(isFrozen: boolean): Promise<void> {
    await this.#write('freezer', 'freezer.state', isFrozen ? 'FROZEN' : 'THAWED')
  }

  async remove(): Promise<void> {
    await removeGroups([...new Set(this.#dirs.values())])
  }

  async #write(controller: string, file: string, value: number | string): Promise<void> {
    await writeFile(join(this.#dirs.get(controller) ?? '', file), String(value))
  }
}

const PERIOD_US = 100_000

class GroupV2 implements ControlGroup {
  readonly joins: readonly string[]
  readonly shown: ControlGroup['shown']
  readonly #dir: string
  readonly #limitsCpu: boolean

  constructor(dir: string, limitsCpu: boolean) {
    this.#limitsCpu = limitsCpu
    this.#dir = dir
    this.joins = [join(dir, 'cgroup.procs')]
    this.shown = [[dir, '/sys/fs/cgroup']]
  }

  async limit({ memoryBytes, cores, processes, niceness }: GroupLimits): Promise<void> {
    if (this.#limitsCpu) await this.#write('cpu.weight', cpuWeight(niceness, 100))
    await this.#write('memory.max', memoryBytes)
    // the file is missing on a kernel without swap
    await this.#write('memory.swap.max', 0).catch(() => undefined)
    await this.#write('memory.oom.group', 1)
    await this.#write('pids.max', processes)
    await this.setCores(cores)
  }

  async setCores(cores: number): Promise<void> {
    if (this.#limitsCpu) await this.#write('cpu.max', `${Math.round(cores * PERIOD_US)} ${PERIOD_US}`)
  }

  async usage(): Promise<GroupUsage> {
    return await usageV2(this.#dir)
  }

  async ranOutOfMemory(): Promise<boolean> {
    return await hadOomKill(this.#dir, true)
  }

  async freeze(isFrozen: boolean): Promise<void> {
    await this.#write('cgroup.freeze', isFrozen ? 1 : 0)
  }

  async remove(): Promise<void> {
    await removeGroups([this.#dir])
  }

  async #write(file: string, value: number | string): Promise<void> {
    await writeFile(join(this.#dir, file), String(value))
  }
}
