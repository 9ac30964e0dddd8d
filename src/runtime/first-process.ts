import { readdirSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { orUndefined } from '../util/fallible.ts'
import { childProcesses, hasThreads, signalProcess } from './processes.ts'

/** Most sandboxes exit within this time. */
const TYPICAL_EXIT_MS = 10
/** Ratio of sleep to scan time: a scan blocks the node for milliseconds, and exiting can take minutes. */
const SLEEP_RATIO = 10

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
    if (roundMs - startMs > TYPICAL_EXIT_MS) killDescendants(pid)
    await delay(1 + (performance.now() - roundMs) * SLEEP_RATIO)
  }
}

/** Synchronous and youngest first, or a process that keeps forking and exiting would escape. */
function killDescendants(first: number): void {
  const found = [first]
  for (const pid of found)
    for (const thread of orUndefined(() => readdirSync(`/proc/${pid}/task`)) ?? []) {
      for (const child of childProcesses(pid, thread).reverse()) if (signalProcess(child, 'SIGKILL')) found.push(child)
    }
}
