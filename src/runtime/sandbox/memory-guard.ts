import { Worker } from 'node:worker_threads'
import { stopOversized } from './memory-guard-program.ts'
import { callSource } from '../../util/call-source.ts'

/** The /proc status fields that count as memory; see `RunnerProcess.residentBytes`. */
export const MEMORY_LINES = /\nVm(?:RSS|Swap|PTE):\s+(\d+) kB/g

const POLL_MS = 100
/** Idle timeout of the thread, which takes about 10 MiB. */
const IDLE_MS = 5000

/** Byte limits by pid. */
const limits = new Map<number, number>()
let thread: Worker | undefined
let idle: NodeJS.Timeout | undefined

/**
 * Sends SIGSTOP to a process that exceeds its memory limit; the node's next poll kills it and reports why. Runs in a
 * thread, because one app's result names can block the event loop for seconds while another allocates gigabytes. Pass
 * undefined once the process has exited.
 */
export function guardMemory(pid: number, maxBytes: number | undefined): void {
  if (process.platform !== 'linux' || limits.get(pid) === maxBytes) return
  if (maxBytes === undefined) limits.delete(pid)
  else limits.set(pid, maxBytes)
  clearTimeout(idle)
  if (limits.size > 0) thread ??= startThread()
  else idle = setTimeout(endThread, IDLE_MS).unref()
  thread?.postMessage(limits)
}

/** If this fails, for example with EMFILE, only the node's polling applies until the next runner starts. */
function startThread(): Worker | undefined {
  try {
    const started = new Worker(callSource(stopOversized, MEMORY_LINES.source, POLL_MS), { eval: true, execArgv: [] })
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
