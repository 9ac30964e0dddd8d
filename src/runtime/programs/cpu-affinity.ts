import { existsSync, readFileSync } from 'node:fs'
import { createServer, type Server } from 'node:net'
import { cpus as cpuTimes } from 'node:os'
import { parseCpuList } from '../hardware/cgroup-limits.ts'

// Chooses the CPUs of a pinned task. The kernel cannot move such a task, so they must be spread here, and between
// nodes too: a machine may run several. A claim is an abstract socket, which the kernel releases with its process.

const TASKSET = ['/usr/bin/taskset', '/bin/taskset'].find(path => existsSync(path))
/** Claims per CPU. Beyond that, or where sockets fail, a task runs without one. */
const MAX_CLAIMS = 16

/** Whether programs that this node starts itself can be pinned. */
export const CAN_PIN_PROGRAMS = TASKSET !== undefined

export function pinnedTo(cpus: string | undefined, command: readonly string[]): readonly string[] {
  return cpus === undefined || TASKSET === undefined ? command : [TASKSET, '--cpu-list', cpus, ...command]
}

/** Gives `run` a list of the least used CPUs, such as "2,3"; or none if no count is asked for. */
export async function withCpus<T>(
  count: number | undefined,
  run: (cpus: string | undefined) => Promise<T>
): Promise<T> {
  if (count === undefined || process.platform !== 'linux') return await run(undefined)
  const candidates = preferredCpus()
  const claims = new Map<number, Server>()
  try {
    for (let level = 0; level < MAX_CLAIMS; level++)
      for (const cpu of candidates) {
        const server = claims.size < count && !claims.has(cpu) ? await claim(`${cpu}-${level}`) : undefined
        if (server !== undefined) claims.set(cpu, server)
      }
    return await run([...new Set([...claims.keys(), ...candidates])].slice(0, count).join())
  } finally {
    for (const server of claims.values()) server.close()
  }
}

async function claim(name: string): Promise<Server | undefined> {
  const server = createServer(socket => socket.destroy()).unref()
  return await new Promise(resolve => {
    // EADDRINUSE, or no free descriptor
    server.on('error', () => resolve(undefined))
    server.listen(`\0nightshift-cpu-${name}`, () => resolve(server))
  })
}

/** This process's CPUs: one thread of each core before its siblings, and the most idle first. */
function preferredCpus(): readonly number[] {
  const [, allowed = '0'] = /^Cpus_allowed_list:\s*(\S+)/m.exec(readFileSync('/proc/self/status', 'utf8')) ?? []
  const idleMs = recentIdleMs()
  return parseCpuList(allowed)
    .map(cpu => ({ cpu, rank: siblingRank(cpu), idle: (idleMs[cpu] ?? 0) + IDLE_JITTER_MS * Math.random() }))
    .sort((a, b) => a.rank - b.rank || b.idle - a.idle)
    .map(({ cpu }) => cpu)
}

const SAMPLE_INTERVAL_MS = 1000
/** Nodes in different network namespaces see no claims of each other, and must not all prefer the same CPU. */
const IDLE_JITTER_MS = 200
let sample = { at: -Infinity, total: [] as readonly number[], recent: [] as readonly number[] }

/** Idle time per second, by CPU. */
function recentIdleMs(): readonly number[] {
  const at = performance.now()
  if (at - sample.at < SAMPLE_INTERVAL_MS) return sample.recent
  const total = cpuTimes().map(({ times }) => times.idle)
  const recent = total.map((idle, cpu) => (1000 * (idle - (sample.total[cpu] ?? idle))) / (at - sample.at))
  sample = { at, total, recent }
  return recent
}

const siblingRanks = new Map<number, number>()

function siblingRank(cpu: number): number {
  const path = `/sys/devices/system/cpu/cpu${cpu}/topology/thread_siblings_list`
  return siblingRanks.getOrInsertComputed(cpu, () =>
    existsSync(path) ? parseCpuList(readFileSync(path, 'utf8')).indexOf(cpu) : 0
  )
}
