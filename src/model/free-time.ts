// Rules for workers with a limited lifetime, shared by the schedulers of ordinary and command jobs.

/** Allows for the latency of the offer that announced the deadline. */
const DEADLINE_TOLERANCE_MS = 2000
const RETRY_FACTOR = 1.1

/** Whether a worker that leaves now has reached the end of its lifetime. */
export function wasCutOff(freeUntil: number | undefined, now: number): boolean {
  return freeUntil !== undefined && now >= freeUntil - DEADLINE_TOLERANCE_MS
}

/**
 * The free time required to retry a task that was cut off after `ranMs`. It grows with each attempt, so a task that
 * outlasts every worker ends up waiting with a reason instead of restarting forever.
 */
export function freeTimeForRetry(ranMs: number): number {
  return ranMs * RETRY_FACTOR
}

export function lifetimeTooShortText(neededMs: number): string {
  return (
    `too little of its lifetime is left for a task of ${Math.ceil(neededMs / 1000)} s or more; ` +
    'if this persists, raise --lifetime or the time limit of the pool'
  )
}
