import { LOSS_CAUSES, type LossCause, type LostTime } from '../model/lost-time.ts'
import { OWNER_CODES, type ReasonCode } from '../model/reasons.ts'
import type { EndedAttempt, Loss } from './attempt.ts'
import type { AttemptContext, Job, JobRecord } from './job-state.ts'
import { unsavedMs } from './scheduling/absence.ts'
import type { Turn } from './turn.ts'

/** Shorter losses are not worth a user's attention, and are below what heartbeats can measure. */
const MIN_LOSS_MS = 1000
/** The job's record is rewritten in every turn, and untrusted peers can use any number of names. */
const MAX_ENTRIES = 20
const OTHER_MACHINES = 'other machines'

/** Adds run time that must be repeated to the job's summary. Returns the entry if it was long enough to count. */
export function recordLoss(
  turn: Turn,
  { job, attempt }: AttemptContext,
  cause: LossCause,
  ms: number
): Loss | undefined {
  if (ms < MIN_LOSS_MS) return undefined
  const { lost = [] } = job.record
  const name = turn.state.machines.get(attempt.worker)?.name || attempt.worker.slice(-8)
  const isListed = lost.some(entry => entry.machine === name && entry.cause === cause)
  const loss = { machine: isListed || lost.length < MAX_ENTRIES ? name : OTHER_MACHINES, cause, ms: Math.round(ms) }
  addToSummary(job, loss, 1)
  turn.saveJob(job)
  return loss
}

/** Takes back the loss of an attempt that was adopted after all. */
export function retractLoss(job: Job, loss: Loss | undefined): void {
  if (loss !== undefined) addToSummary(job, loss, -1)
}

function addToSummary({ record }: Job, { machine, cause, ms }: Loss, by: 1 | -1): void {
  const { lost = [] } = record
  const before = lost.find(entry => entry.machine === machine && entry.cause === cause)
  const after = { machine, cause, attempts: (before?.attempts ?? 0) + by, ms: (before?.ms ?? 0) + by * ms }
  record.lost = lost.filter(entry => entry !== before).concat(after.attempts > 0 ? after : [])
}

/** Records what an attempt that has just ended leaves to be repeated. */
export function recordEnd(turn: Turn, found: AttemptContext<EndedAttempt>): Loss | undefined {
  const { attempt } = found
  const cause = causeOf(attempt)
  if (cause === undefined || attempt.worker === turn.state.self) return undefined
  const observedMs = unsavedMs(turn.state, found, turn.now)
  return recordLoss(turn, found, cause, Math.min(observedMs, attempt.usage?.wallMs ?? Infinity))
}

const CAUSES_BY_CODE: Partial<Record<ReasonCode, LossCause>> = {
  ...Object.fromEntries(OWNER_CODES.map(code => [code, 'EVICTED'])),
  DRAINING: 'WORKER_STOPPED',
  BUDGET_EXHAUSTED: 'UNFUNDED',
  SUPERSEDED: 'SUPERSEDED',
  MEMORY_EXCEEDED: 'MEMORY_EXCEEDED'
}

/** Returns undefined if nothing will be repeated. */
function causeOf({ state, reason: { code }, pausedAt }: EndedAttempt): LossCause | undefined {
  if (code === 'JOB_ENDED' || code === 'CHUNK_FAILED') return undefined
  if (state === 'EXPIRED') return pausedAt === undefined ? 'WORKER_LOST' : 'EVICTED'
  return CAUSES_BY_CODE[code] ?? (state === 'FAILED' || state === 'DECLINED' ? 'FAILED' : 'REJECTED')
}

/** The job's losses, largest first. */
export function viewLostTime({ lost = [] }: JobRecord): readonly LostTime[] {
  return lost.map(entry => ({ ...entry, reason: LOSS_CAUSES[entry.cause] })).sort((a, b) => b.ms - a.ms)
}
