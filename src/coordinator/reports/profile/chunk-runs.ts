import { attemptKey, type Limits, type Usage } from '../../../model/task.ts'
import { type Attempt, attemptsIn, openAttempts } from '../../attempt.ts'
import type { Chunk } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import type { ProfiledRun, RunOutcome, TaskStep } from './job-profile.ts'

/** How much the delays of two results on their way to the coordinator are assumed to differ. */
const MAX_JITTER_MS = 1000

const OUTCOMES: Readonly<Record<Attempt['state'], RunOutcome>> = {
  LEASED: 'running',
  RUNNING: 'running',
  COMMITTED: 'succeeded',
  REVEALED: 'succeeded',
  VERIFIED: 'succeeded',
  SETTLED: 'succeeded',
  FAILED: 'failed',
  EXPIRED: 'failed',
  REJECTED: 'failed',
  DECLINED: 'discarded',
  RECALLED: 'discarded',
  REVOKED: 'discarded'
}

/** A chunk's progress. One that is queued at a worker counts as waiting. */
export function chunkStep(state: CoordinatorState, jobId: string, chunk: Chunk): TaskStep {
  if (chunk.state === 'FAILED') return 'failed'
  if (chunk.state === 'VERIFIED' || chunk.state === 'DECIDED') return 'done'
  const leased = attemptsIn(chunk, 'LEASED', 'RUNNING')
  if (leased.some(attempt => runningSince(state, jobId, chunk, attempt) !== undefined)) return 'running'
  return chunk.state === 'ACTIVE' && openAttempts(chunk).length > leased.length ? 'checking' : 'waiting'
}

export function chunkRuns(
  state: CoordinatorState,
  jobId: string,
  chunk: Chunk,
  { memoryMiB: memoryLimitMiB, wallMs: timeoutMs }: Limits,
  now: number
): readonly ProfiledRun[] {
  return chunk.attempts.map((attempt): ProfiledRun => {
    const { worker, usage } = attempt
    const outcome = OUTCOMES[attempt.state]
    const isLeased = outcome === 'running'
    const endedAt = isLeased ? now : (attempt.endedAt ?? attempt.commitment?.at)
    const startedAt = isLeased ? runningSince(state, jobId, chunk, attempt) : startOf(attempt, endedAt)
    if (isLeased && startedAt === undefined) return { worker, outcome: 'queued', memoryLimitMiB, timeoutMs }
    const durationMs =
      usage?.wallMs ?? (startedAt === undefined || endedAt === undefined ? undefined : endedAt - startedAt)
    return { worker, outcome, startedAt, endedAt, durationMs, memoryLimitMiB, timeoutMs, ...measuredUsage(usage) }
  })
}

/** Executors report zeros for what they did not measure. */
export function measuredUsage(usage: Usage | undefined): Pick<ProfiledRun, 'cpuMs' | 'peakMemoryBytes'> {
  if (usage === undefined || usage.cpuMs + usage.peakMemoryBytes === 0) return {}
  return { cpuMs: usage.cpuMs, peakMemoryBytes: usage.peakMemoryBytes || undefined }
}

function runningSince(state: CoordinatorState, jobId: string, chunk: Chunk, attempt: Attempt): number | undefined {
  const { worker, epoch, leasedAt } = attempt
  if (worker === state.self) return leasedAt
  return state.workers.get(worker)?.inFlight.begunAt(attemptKey({ jobId, chunk: chunk.index, epoch }))
}

/**
 * Workers report how long a task ran, not when, so the start is counted back from the arrival of the result. Jitter
 * alone must not make it overlap the previous task of its slot.
 */
function startOf({ state, leasedAt, queuedMs, usage }: Attempt, endedAt: number | undefined): number | undefined {
  if (endedAt === undefined || state === 'DECLINED') return undefined
  const slotFreeAt = queuedMs === undefined ? undefined : leasedAt + queuedMs
  if (usage === undefined) return slotFreeAt
  const start = Math.max(leasedAt, endedAt - usage.wallMs)
  return slotFreeAt !== undefined && slotFreeAt - start < MAX_JITTER_MS ? Math.max(start, slotFreeAt) : start
}
