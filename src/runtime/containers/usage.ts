import { join } from 'node:path'
import { type GroupUsage, hadOomKill, usageV1, usageV2 } from '../programs/control-groups.ts'
import type { EngineInfo } from './engine.ts'

const ROOT = '/sys/fs/cgroup'
const UID = process.getuid?.() ?? 0
/** systemd's parent cgroup for a rootless engine. */
const USER_SLICE = `user.slice/user-${UID}.slice/user@${UID}.service/user.slice`

/** Candidate cgroup paths of a container, for v1 and v2. */
const GROUPS: Readonly<Record<EngineInfo['name'], readonly ((id: string) => string)[]>> = {
  docker: [id => `docker/${id}`, id => `system.slice/docker-${id}.scope`, id => `${USER_SLICE}/docker-${id}.scope`],
  podman: [
    id => `libpod_parent/libpod-${id}`,
    id => `machine.slice/libpod-${id}.scope`,
    id => `${USER_SLICE}/libpod-${id}.scope`
  ]
}

/**
 * Reads CPU time and peak memory from cgroups, which is much cheaper than querying the engine. The cgroup vanishes
 * with its container, so usage after the last sample is lost.
 */
export class UsageReader {
  readonly #v2: boolean
  #groups: readonly ((id: string) => string)[]

  constructor(info: EngineInfo) {
    this.#v2 = info.cgroupVersion === 2
    this.#groups = GROUPS[info.name]
  }

  /** Undefined when the container's control group is not found. */
  async read(id: string): Promise<GroupUsage | undefined> {
    for (const group of this.#groups) {
      const path = group(id)
      const usage = await (
        this.#v2 ? usageV2(join(ROOT, path)) : usageV1(join(ROOT, 'cpuacct', path), join(ROOT, 'memory', path))
      ).catch(() => undefined)
      if (usage === undefined) continue
      this.#groups = [group]
      return usage
    }
    return undefined
  }

  /** See `hadOomKill`; false when the container's control group is not found. */
  async ranOutOfMemory(id: string): Promise<boolean> {
    const dirs = this.#groups.map(group => join(ROOT, this.#v2 ? '' : 'memory', group(id)))
    const found = await Promise.all(dirs.map(async path => await hadOomKill(path, this.#v2).catch(() => false)))
    return found.includes(true)
  }
}

/** Bytes received and sent by an interface; 0 without it. `table` is `net/dev` of proc(5). */
export function interfaceBytes(table: string, name: string): number {
  const line = table.split('\n').find(line => line.trimStart().startsWith(`${name}:`))
  const fields = line?.split(':')[1]?.trim().split(/\s+/) ?? []
  return Number(fields[0] ?? 0) + Number(fields[8] ?? 0)
}
