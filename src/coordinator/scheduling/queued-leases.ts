import { reason } from '../../model/reasons.ts'
import { attemptKey } from '../../model/task.ts'
import { attemptsIn } from '../attempt.ts'
import { canAfford } from '../billing/agreements.ts'
import { chunksAt, idOf, type Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'
import { hasFreeSlot } from '../workers.ts'
import { isAbsent } from './absence.ts'
import { endAttempt } from './attempts.ts'
import { mayRun } from './eligibility.ts'

/** A lease is queued only if it is expected to start within a second, so after this long that estimate was wrong. */
const MAX_QUEUED_MS = 5000
/** Keeps the chunk from going straight back to the busy worker. */
const RETRY_MS = 30_000

const MOVED = reason('SUPERSEDED', 'it had not started, and another worker is idle')

/** Recalls leases that wait behind other tasks while a worker is idle. They then go to that worker. */
export function moveQueuedLeases(turn: Turn, job: Job): void {
  const { state, now } = turn
  // idle workers take these first
  if (job.needsAttempt.size > 0) return
  const idle = [...job.live.awards.values()].flatMap(award => {
    const worker = state.workers.get(award.worker)
    return worker !== undefined && hasFreeSlot(worker) && canAfford(turn, job, award) ? worker : []
  })
  for (const chunk of idle.length === 0 ? [] : chunksAt(job, job.active))
    for (const attempt of attemptsIn(chunk, 'LEASED', 'RUNNING')) {
      if (attempt.ahead < 1 || now - attempt.leasedAt < MAX_QUEUED_MS || isAbsent(attempt, now)) continue
      const found = { job, chunk, attempt }
      const holder = state.workers.get(attempt.worker)
      if (holder === undefined || holder.inFlight.begunAt(attemptKey(idOf(found))) !== undefined) continue
      const taker = idle.findIndex(worker => mayRun(job, chunk, worker, now))
      if (taker < 0) continue
      idle.splice(taker, 1)
      endAttempt(turn, found, 'RECALLED', MOVED, { retryAtMs: now + RETRY_MS })
    }
}
