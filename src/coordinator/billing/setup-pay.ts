// A warm app's set-up can take a hundred times as long as a chunk, so the cap on a slow run would cut nearly all of it.
// It has a cap of its own, on each host's total for each slot. That also covers a worker that reports one every time.
import { type Attempt, hostOf } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { COALITION } from '../verification/collusion/hosts.ts'

const MAX_MEDIAN_MULTIPLE = 4

/** The part of `ranMs` that went into a set-up. */
export function setupMsOf({ mayBeWarm, usage }: Attempt, ranMs: number): number {
  return mayBeWarm === true ? Math.min(ranMs, usage?.setupMs ?? 0) : 0
}

/** Adds an accepted run's set-up to its host's total, and returns the part that is paid. */
export function paidSetupMs(state: CoordinatorState, job: Job, attempt: Attempt, setupMs: number): number {
  if (setupMs === 0) return 0
  const { setupTimes } = job.live
  const slots = Math.max(1, state.workers.get(attempt.worker)?.offer?.slotsTotal ?? 1)
  const { totalMs = 0, longestMs = 0 } = setupTimes.get(hostOf(attempt)) ?? {}
  setupTimes.set(hostOf(attempt), { totalMs: totalMs + setupMs / slots, longestMs: Math.max(longestMs, setupMs) })
  // a host may not have used all its slots yet
  const all = [...setupTimes.values()].map(host => Math.max(host.totalMs, host.longestMs)).sort((a, b) => a - b)
  const usualMs = all[Math.floor(Math.max((all.length - 1) / 2, COALITION * all.length))] ?? 0
  return Math.min(setupMs, MAX_MEDIAN_MULTIPLE * usualMs, Math.max(0, MAX_MEDIAN_MULTIPLE * usualMs - totalMs) * slots)
}
