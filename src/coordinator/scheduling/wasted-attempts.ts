import { LIMITS } from '../../model/limits.ts'
import { attemptsIn } from '../attempt.ts'
import { chunksAt, type Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'
import { attemptPolicy } from '../verification/attempt-policy.ts'

// An unsuccessful attempt stays in memory, with kilobytes of worker-supplied text, until its chunk is decided. Failing
// is free for an attacker, and the coordinator reruns such chunks one at a time, if at all.

/** Limits per host. Users are counted separately, since one user's app can make all hosts fail. */
const MAX_WASTED = { inJob: LIMITS.wastedAttemptsPerJob, forUser: LIMITS.wastedAttemptsPerUser } as const
const WASTED_STATES = ['FAILED', 'DECLINED', 'EXPIRED', 'REJECTED', 'RECALLED'] as const
/** An unknown host, whose attempts count against every host. */
const UNKNOWN_HOST = ''

/** Recounts unsuccessful attempts. Called on every tick. */
export function countWastedAttempts({ unfinishedJobs, wastedAttempts }: CoordinatorState): void {
  wastedAttempts.clear()
  for (const job of unfinishedJobs)
    for (const chunk of chunksAt(job, triedChunks(job)))
      for (const attempt of attemptsIn(chunk, ...WASTED_STATES)) {
        if (!attemptPolicy(attempt).enforcesQuotas) continue
        const { network = UNKNOWN_HOST } = attempt
        for (const key of [`${network} job ${job.record.id}`, `${network} user ${job.record.user}`])
          wastedAttempts.set(key, (wastedAttempts.get(key) ?? 0) + 1)
      }
}

/** After a retry a million chunks can wait, of which few have an attempt. */
function triedChunks({ chunks, needsAttempt, active, live }: Job): ReadonlySet<number> {
  const tried = new Set([...active, ...(live.earlyFailure?.deferred ?? [])])
  for (const index of needsAttempt) if (chunks[index]?.attempts.length !== 0) tried.add(index)
  return tried
}

/** Whether an untrusted worker is barred from starting chunks. Never blocks a job with nothing in progress. */
export function exceedsWastedAttempts(
  state: CoordinatorState,
  job: Job,
  { peer, network = UNKNOWN_HOST }: WorkerView
): boolean {
  const { wastedAttempts } = state
  if (wastedAttempts.size === 0 || isOwnOrAllowlisted(state, peer) || job.needsAttempt.size + job.active.size === 0)
    return false
  const count = (where: string): number =>
    [...new Set([network, UNKNOWN_HOST])].reduce((sum, host) => sum + (wastedAttempts.get(`${host} ${where}`) ?? 0), 0)
  return count(`job ${job.record.id}`) >= MAX_WASTED.inJob || count(`user ${job.record.user}`) >= MAX_WASTED.forUser
}
