import { setImmediate } from 'node:timers/promises'

const MAX_BUSY_MS = 50
let yieldedAt = 0

/** Lets the event loop run during a long series of synchronous calls. */
export async function yieldIfBusy(): Promise<void> {
  if (performance.now() - yieldedAt < MAX_BUSY_MS) return
  await setImmediate()
  yieldedAt = performance.now()
}
