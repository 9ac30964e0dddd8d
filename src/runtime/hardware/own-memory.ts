import { readdir } from 'node:fs/promises'
import { childProcesses, processFile } from '../processes.ts'

/** Bounds the walk when a task starts very many processes or threads. */
const MAX_THREADS = 4096

/** Resident memory of this process and its descendants, without cached files. Undefined without /proc. */
export async function ownMemoryBytes(): Promise<number | undefined> {
  if (process.platform !== 'linux') return undefined
  const pids = [process.pid]
  let [kibibytes, threads] = [0, 0]
  for (const pid of pids) {
    for (const [, size] of ((await processFile(pid, 'status')) ?? '').matchAll(/^Rss(?:Anon|Shmem):\s+(\d+)/gm))
      kibibytes += Number(size)
    for (const thread of await readdir(`/proc/${pid}/task`).catch(() => [])) {
      if (++threads > MAX_THREADS) return kibibytes * 1024
      pids.push(...childProcesses(pid, thread))
    }
  }
  return kibibytes * 1024
}
