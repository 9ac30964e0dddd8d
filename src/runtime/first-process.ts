import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { hasThreads, signalProcess } from './processes.ts'

/** Most sandboxes have ended by themselves within this time, milliseconds. */
const USUAL_END_MS = 10
/** A round through many processes takes milliseconds of the node, and their end can take minutes. */
const RESTS_PER_ROUND = 10

/**
 * Kills all processes of a sandbox, and resolves once none is left. The kernel ends the others only after it has closed
 * the files of the first one. They can hold that up for hours, and run on meanwhile.
 * @param first mark of the first process in its namespaces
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

/** Without a break, and the youngest first: a process that hands over to a new one all the time would get away. */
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
