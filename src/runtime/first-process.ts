import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { hasThreads, signalProcess } from './processes.ts'

/** Most sandboxes exit within this time. */
const USUAL_END_MS = 10
/** Ratio of sleep to scan time: a scan blocks the node for milliseconds, and exiting can take minutes. */
const RESTS_PER_ROUND = 10

/**
 * Kills every process in a sandbox and waits until none is left. The kernel tears down a PID namespace only after
 * closing PID 1's files, which the other processes can delay for hours while they keep running.
 * @param first process mark of the namespace's PID 1
 */
export async function endAllProcesses(first: string, signal?: AbortSignal): Promise<void> {
  const pid = Number.parseInt(first)
  const startMs = performance.now()
  if (hasThreads(first)) signalProcess(pid, 'SIGKILL')
  while (hasThreads(first)) {
    signal?.throwIfAborted()
    const roundMs = performance.now()
    if (roundMs - startMs > USUAL_END_MS) killBelow(pid)
    await delay(1 + (performance.now() - roundMs) * RESTS_PER_ROUND)
  }
}

/** Synchronous and youngest first, or a process that keeps forking and exiting would escape. */
function killBelow(first: number): void {
  const found = [first]
  for (const pid of found)
    for (const thread of unlessEnded(() => readdirSync(`/proc/${pid}/task`)) ?? []) {
      const children = unlessEnded(() => readFileSync(`/proc/${pid}/task/${thread}/children`, 'utf8').match(/\d+/g))
      for (const child of (children ?? []).map(Number).reverse()) if (signalProcess(child, 'SIGKILL')) found.push(child)
    }
}

function unlessEnded<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}
