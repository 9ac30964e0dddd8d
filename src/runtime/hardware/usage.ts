import { lstat, opendir } from 'node:fs/promises'
import os from 'node:os'
import { join } from 'node:path'
import type { MachineLoad } from '../../model/machine-load.ts'
import { MIB } from '../../model/units.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { childProcesses, processFileSync } from '../processes.ts'

const TICK_MS = 10

/** Bounds the process tree walk. A sandbox has only a few processes. */
const MAX_PROCESSES = 4096

/**
 * Measures CPU use by other programs, i.e. excluding this process, its descendants and its containers. The kernel adds
 * a reaped child's time to its parent.
 */
export class CpuLoad {
  readonly #extraMs: () => number
  #before: { readonly busy: number; readonly total: number; readonly own: number } | undefined
  #other = 0
  #busy = 0

  /** @param extraMs returns the cumulative CPU time of our containers */
  constructor(extraMs: () => number) {
    this.#extraMs = extraMs
  }

  /** CPU use since the last call, 0 at the first. `otherLoad`: percent of all cores that other programs used. */
  sample(): { readonly otherLoad: number; readonly ownCores: number; readonly load: MachineLoad } {
    const own = ownMs() + this.#extraMs()
    const { busy, total, cores } = systemMs()
    const before = this.#before
    this.#before = { busy, total, own }
    if (before !== undefined && total > before.total) {
      const other = (busy - before.busy - Math.max(0, own - before.own)) / (total - before.total)
      this.#other = Math.min(100, Math.max(0, other * 100))
      this.#busy = Math.min(100, Math.max(0, ((busy - before.busy) / (total - before.total)) * 100))
    }
    return {
      otherLoad: this.#other,
      ownCores: Math.round((this.#busy - this.#other) * cores) / 100,
      load: {
        cpuPercent: Math.round(this.#busy),
        otherCpuPercent: Math.round(this.#other),
        memoryUsedMiB: Math.max(0, Math.round((os.totalmem() - os.freemem()) / MIB)),
        memoryTotalMiB: Math.round(os.totalmem() / MIB)
      }
    }
  }
}

function systemMs(): { readonly busy: number; readonly total: number; readonly cores: number } {
  const cpus = os.cpus()
  let busy = 0
  let total = 0
  for (const { times } of cpus) {
    const working = times.user + times.nice + times.sys + times.irq
    busy += working
    total += working + times.idle
  }
  return { busy, total, cores: cpus.length }
}

let orphansMs = 0

/** Records the CPU time of orphaned descendants, which the kernel credits to their new parent. */
export function addOrphanCpuTime(cpuMs: number): void {
  orphansMs += cpuMs
}

/** Process trees accounted through a cgroup, by root pid. */
const cgroupAccounted = new Map<number, { readonly cpuMs: number }>()

/**
 * Uses the supplied CPU time for a process tree instead of /proc, until the returned function is called. By stalling
 * an `execve`, an app can block reads of its /proc stat file for minutes, which would freeze the node.
 */
export function useCgroupCpuTime(pid: number, usage: { readonly cpuMs: number }): () => void {
  cgroupAccounted.set(pid, usage)
  return () => cgroupAccounted.delete(pid)
}

/** CPU time of this process and its descendants, in milliseconds. */
export function ownMs(): number {
  if (process.platform !== 'linux') {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1000
  }
  let sum = orphansMs
  for (const { cpuMs } of cgroupAccounted.values()) sum += cpuMs
  const pending = [process.pid]
  for (let seen = 0; seen < MAX_PROCESSES; seen++) {
    const pid = pending.pop()
    if (pid === undefined) break
    const stat = cgroupAccounted.has(pid) ? undefined : processFileSync(pid, 'stat')
    if (stat === undefined) continue
    sum += cpuMsOf(stat)
    pending.push(...childProcesses(pid))
  }
  return sum
}

/**
 * User and system CPU time of a process and its reaped children, in milliseconds.
 * @param stat contents of /proc/PID/stat; the parenthesized name may contain spaces
 */
export function cpuMsOf(stat: string): number {
  const times = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ', 15)
    .slice(11)
  return times.reduce((ticks, field) => ticks + Number(field), 0) * TICK_MS
}

/**
 * Total size of the files under a directory, excluding sparse holes and files deleted during the walk.
 * @param excluded subdirectories to skip
 */
export async function dirSize(dir: string, excluded: readonly string[], signal: AbortSignal): Promise<number> {
  let bytes = 0
  const pending = [dir]
  // tasks get hard links to stored files
  const linked = new Set<number>()
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    signal.throwIfAborted()
    for await (const entry of (await opendir(next).catch(ignoreUnreadable)) ?? []) {
      // U+FFFD replaces invalid UTF-8, and an app could plant a symlink under the decoded name.
      if (entry.name.includes('\uFFFD')) continue
      const path = join(next, entry.name)
      if (entry.isDirectory() && !excluded.includes(path)) pending.push(path)
      const file = entry.isFile() ? await lstat(path).catch(ignoreUnreadable) : undefined
      if (file === undefined || linked.has(file.ino)) continue
      if (file.nlink > 1) linked.add(file.ino)
      bytes += Math.min(file.size, file.blocks * 512)
    }
  }
  return bytes
}

/** Commands replace their files at any time, and an overlay's work directory has no permissions. */
function ignoreUnreadable(error: unknown): undefined {
  const { code } = error as NodeJS.ErrnoException
  return code === 'EACCES' || code === 'ENOTDIR' ? undefined : ignoreMissing(error)
}
