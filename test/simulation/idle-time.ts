import { attemptIsLive } from '../../src/model/states.ts'
import { chunksAt } from '../../src/coordinator/job-state.ts'
import type { CoordinatorState } from '../../src/coordinator/state.ts'
import type { WorkerState } from '../../src/worker/state.ts'

// While long tasks run, nearly all events are ticks and keep-alive messages. The simulator skips them by moving the
// deadlines that they would have renewed. All other timers see the real time pass.

/** The interval of ticks, and the part of each gap between events that is not skipped. */
export const TICK_MS = 250
/** Bids last a minute. They are renewed twice per task, so that a worker can still withdraw for lack of credit. */
const BID_CLOCK_MS_PER_TASK = 120_000

/**
 * Accounts for the heartbeats, offers and bids that connected workers would have sent in a gap between events.
 * @param taskMs the usual length of a task
 */
export function skipKeepAlives(
  coordinator: CoordinatorState,
  connected: ReadonlyMap<string, WorkerState>,
  gapMs: number,
  taskMs: number
): void {
  const ms = gapMs - TICK_MS
  if (ms <= 0) return
  const bidMs = Math.floor(ms * Math.max(0, 1 - BID_CLOCK_MS_PER_TASK / taskMs))
  for (const job of coordinator.unfinishedJobs) {
    for (const { attempts } of chunksAt(job, job.active))
      for (const attempt of attempts)
        if (attemptIsLive(attempt.state) && connected.has(attempt.worker)) attempt.expiresAt += ms
    for (const award of [...job.live.awards.values(), ...job.live.extraAwards.values()])
      postpone(award, 'validUntil', bidMs)
  }
  for (const [peer, worker] of connected) {
    postpone(coordinator.workers.get(peer)?.offer, 'validUntil', ms)
    for (const view of worker.coordinators.values()) {
      view.nextHeartbeatMs += ms
      view.nextOfferMs += ms
      for (const bid of view.bids.values()) postpone(bid, 'at', bidMs)
    }
  }
}

function postpone<Key extends string>(timer: Readonly<Record<Key, number>> | undefined, key: Key, ms: number): void {
  if (timer !== undefined) Object.assign(timer, { [key]: timer[key] + ms })
}

/** The time until the next tick. It grows while nothing happens, up to a tenth of a task. */
export function tickIntervalMs(quietMs: number, taskMs: number): number {
  return Math.min(Math.max(4 * TICK_MS, 7 * quietMs), Math.max(TICK_MS, taskMs / 10))
}
