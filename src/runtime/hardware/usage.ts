import { readFileSync } from 'node:fs'
import { lstat, opendir } from 'node:fs/promises'
import os from 'node:os'
import { join } from 'node:path'
import type { MachineLoad } from '../../model/machine-load.ts'

const TICK_MS = 10
const MIB = 1024 ** 2

/** Most processes that are counted as ours; a sandbox has a handful. */
const MOST_PROCESSES = 4096

/**
 * Measures the processor time of other programs. Ours are this process, all that it started, and containers. The kernel
 * adds the time of an ended process to its parent.
 */
export class CpuLoad {
  readonly #extraMs: () => number
  #before: { readonly busy: number; readonly total: number; readonly own: number } | undefined
  #other = 0
  #busy = 0

  /** @param extraMs returns the processor time of our containers so far, milliseconds */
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

/** Keeps the time of processes of ours that have ended after their parent: the kernel adds it to that of another. */
export function addOrphans(cpuMs: number): void {
  orphansMs += cpuMs
}

/** By their first process: those of ours whose time a control group tells. */
const toldApart = new Map<number, { readonly cpuMs: number }>()

/**
 * Has a process and all that it starts count as told, until the function that this returns is called. An app can keep
 * those waiting for minutes who read its own figures, by holding up an `execve`: the node would stand still so long.
 */
export function countAsTold(pid: number, told: { readonly cpuMs: number }): () => void {
  toldApart.set(pid, told)
  return () => toldApart.delete(pid)
}

/** Processor time of this process and of all that it started, milliseconds. */
export function ownMs(): number {
  if (process.platform !== 'linux') {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1000
  }
  let sum = orphansMs
  for (const { cpuMs } of toldApart.values()) sum += cpuMs
  const left = [process.pid]
  for (let seen = 0; seen < MOST_PROCESSES; seen++) {
    const pid = left.pop()
    if (pid === undefined) break
    const stat = toldApart.has(pid) ? undefined : text(`/proc/${pid}/stat`)
    if (stat === undefined) continue
    sum += cpuMsOf(stat)
    left.push(
      ...(text(`/proc/${pid}/task/${pid}/children`) ?? '')
        .split(' ')
        .filter(child => child !== '')
        .map(Number)
    )
  }
  return sum
}

/**
 * Processor time of a process and its ended children, in the user's code and in the kernel, milliseconds.
 * @param stat of proc(5), where the name of the process, in parentheses, may contain spaces
 */
export function cpuMsOf(stat: string): number {
  const times = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ', 15)
    .slice(11)
  return times.reduce((ticks, field) => ticks + Number(field), 0) * TICK_MS
}

/** Synchronous, because the kernel's files are not on a disk. Another thread would take ten times as long. */
function text(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    // The process has ended.
    return undefined
  }
}

/**
 * Size of all files below a folder, without their holes. Files that are removed meanwhile do not count.
 * @param leftOut folders below it
 */
export async function folderSize(folder: string, leftOut: readonly string[], signal: AbortSignal): Promise<number> {
  let bytes = 0
  const left = [folder]
  for (let next = left.pop(); next !== undefined; next = left.pop()) {
    signal.throwIfAborted()
    for await (const entry of (await opendir(next).catch(unlessRemoved)) ?? []) {
      // this sign stands for bytes that are no text, and an app may have a link of that name beside them
      if (entry.name.includes('\uFFFD')) continue
      const path = join(next, entry.name)
      if (entry.isDirectory() && !leftOut.includes(path)) left.push(path)
      const file = entry.isFile() ? await lstat(path).catch(unlessRemoved) : undefined
      if (file !== undefined) bytes += Math.min(file.size, file.blocks * 512)
    }
  }
  return bytes
}

function unlessRemoved(error: unknown): undefined {
  if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
}
