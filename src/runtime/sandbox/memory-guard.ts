import { Worker } from 'node:worker_threads'

/** The lines in the status of a process that count as its memory, see `RunnerProcess.residentBytes`. */
export const MEMORY_LINES = /\nVm(?:RSS|Swap|PTE):\s+(\d+) kB/g

const LOOK_MS = 100
/** The thread takes some 10 MiB, so it ends after this time without a runner, milliseconds. */
const IDLE_MS = 5000

const PROGRAM = `
const { readFileSync } = require('node:fs')
const { parentPort, workerData: lines } = require('node:worker_threads')
let limits = new Map()
parentPort.on('message', all => (limits = all))
setInterval(() => {
  for (const [pid, mostBytes] of limits) {
    try {
      const sizes = [...readFileSync('/proc/' + pid + '/status', 'utf8').matchAll(lines)]
      if (sizes.reduce((sum, [, kib]) => sum + kib * 1024, 0) > mostBytes) process.kill(pid, 'SIGSTOP')
    } catch {
      // it has ended
    }
  }
}, ${LOOK_MS})`

/** bytes, by process */
const limits = new Map<number, number>()
let thread: Worker | undefined
let idle: NodeJS.Timeout | undefined

/**
 * Stops a process that has more memory than this, from a thread of its own: with the names of its results one app can
 * keep the node busy for seconds, in which another takes gigabytes. The node's own next look ends it, and says why.
 * @param mostBytes undefined once it has ended
 */
export function guardMemory(pid: number, mostBytes: number | undefined): void {
  if (process.platform !== 'linux' || limits.get(pid) === mostBytes) return
  if (mostBytes === undefined) limits.delete(pid)
  else limits.set(pid, mostBytes)
  clearTimeout(idle)
  if (limits.size > 0) thread ??= startThread()
  else idle = setTimeout(endThread, IDLE_MS).unref()
  thread?.postMessage(limits)
}

/** Where none can start, as without free descriptors, the node's own looks have to do until the next runner. */
function startThread(): Worker | undefined {
  try {
    const started = new Worker(PROGRAM, { eval: true, execArgv: [], workerData: MEMORY_LINES })
    started.on('error', () => {
      if (thread === started) thread = undefined
    })
    started.unref()
    return started
  } catch {
    return undefined
  }
}

function endThread(): void {
  void thread?.terminate()
  thread = undefined
}
