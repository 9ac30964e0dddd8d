/**
 * Kills its process if that exceeds its memory limit, hangs or is orphaned. The signal tells the node the cause. It
 * runs in a thread, since the engine may be stuck in a regex, and from its source text, so it can refer to nothing
 * outside itself.
 */
export function watchProcess(): void {
  type Limits = { node: number; maxBytes: number; maxMs: number; beats: Int32Array }
  const { node, maxBytes, maxMs, beats } = process.getBuiltinModule('node:worker_threads').workerData as Limits
  let silentMs = 0
  setInterval(() => {
    silentMs = Atomics.exchange(beats, 0, 0) === 0 ? silentMs + 100 : 0
    if (process.ppid !== node || process.memoryUsage.rss() > maxBytes) process.kill(process.pid, 'SIGKILL')
    if (silentMs > maxMs) process.kill(process.pid, 'SIGALRM')
  }, 100)
}
