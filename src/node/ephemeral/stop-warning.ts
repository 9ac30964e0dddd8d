import { setImmediate as nextIteration, setTimeout as delay } from 'node:timers/promises'

const HOLD_MS = 5000
/** The time that Slurm may take to signal all processes of a step. */
const STEP_HOLD_MS = 50

/**
 * Slurm ends a job with SIGCONT and then SIGTERM to each process. A task that gets its SIGTERM first may exit with 0
 * and partial output, so after a SIGCONT results wait for the worker's own signal to arrive. At a time limit or a
 * preemption an `srun` step gets the SIGTERM first, so there every result waits a moment.
 */
export function watchStopWarning(): { readonly beforeResult: () => Promise<void>; readonly close: () => void } {
  const minHoldMs = process.env['SLURM_STEP_ID'] === undefined ? 0 : STEP_HOLD_MS
  let heldUntil = 0
  const onWarning = (): void => {
    heldUntil = performance.now() + HOLD_MS
  }
  process.on('SIGCONT', onWarning)
  return {
    beforeResult: async () => {
      if (minHoldMs > 0) await delay(minHoldMs)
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
