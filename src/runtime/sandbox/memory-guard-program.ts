/** The program of the guard's thread. It runs from its source text, so it can refer to nothing outside itself. */
export function stopOversized(memoryLines: string, pollMs: number): void {
  const { readFileSync } = process.getBuiltinModule('node:fs')
  const { parentPort } = process.getBuiltinModule('node:worker_threads')
  const lines = new RegExp(memoryLines, 'g')
  let limits = new Map<number, number>()
  parentPort?.on('message', (all: Map<number, number>) => (limits = all))
  setInterval(() => {
    for (const [pid, maxBytes] of limits) {
      try {
        const sizes = readFileSync(`/proc/${pid}/status`, 'utf8').matchAll(lines)
        if (sizes.reduce((sum, [, kib]) => sum + Number(kib) * 1024, 0) > maxBytes) process.kill(pid, 'SIGSTOP')
      } catch {
        // the process has exited
      }
    }
  }, pollMs)
}
