import { setImmediate as nextIteration, setTimeout as delay } from 'node:timers/promises'

const HOLD_MS = 5000

/**
 * Slurm ends a job with SIGCONT and then SIGTERM to each process. A task that gets its SIGTERM first may exit with 0
 * and partial output, so after a SIGCONT results wait for the worker's own signal to arrive.
 */
export function watchStopWarning(): { readonly beforeResult: () => Promise<void>; readonly close: () => void } {
  let heldUntil = 0
  const onWarning = (): void => {
    heldUntil = performance.now() + HOLD_MS
  }
  process.on('SIGCONT', onWarning)
  return {
    beforeResult: async () => {
      await pendingSignals()
      const ms = heldUntil - performance.now()
      if (ms > 0) await delay(ms).then(pendingSignals)
    },
    close: () => void process.off('SIGCONT', onWarning)
  }
}

/** A signal that has already arrived may be dispatched only in the event loop's next poll phase. */
async function pendingSignals(): Promise<void> {
  await nextIteration()
  await nextIteration()
}
