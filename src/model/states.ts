import { NightshiftError } from './errors.ts'

export const JOB_STATES = [
  'SUBMITTED',
  'PARTITIONING',
  'RUNNING',
  'SETTLING',
  'ASSEMBLING',
  'DELIVERING',
  'COMPLETED',
  'FAILED',
  'CANCELLED',
  'STALLED'
] as const
export type JobState = (typeof JOB_STATES)[number]

const ENDS = ['FAILED', 'CANCELLED'] as const

/** A STALLED job waits for a stated reason. It returns to RUNNING by itself when the reason is gone. */
const JOB_TRANSITIONS: Transitions<JobState> = {
  SUBMITTED: ['PARTITIONING', ...ENDS],
  PARTITIONING: ['RUNNING', ...ENDS],
  RUNNING: ['SETTLING', 'STALLED', ...ENDS],
  STALLED: ['RUNNING', ...ENDS],
  SETTLING: ['ASSEMBLING', ...ENDS],
  ASSEMBLING: ['DELIVERING', ...ENDS],
  DELIVERING: ['COMPLETED', ...ENDS],
  // only if chunks are missing
  COMPLETED: ['RUNNING'],
  FAILED: ['SUBMITTED', 'RUNNING', 'SETTLING'],
  CANCELLED: ['SUBMITTED', 'RUNNING']
}

export function moveJob(id: string, from: JobState, to: JobState): JobState {
  return move(`job ${id}`, JOB_TRANSITIONS, from, to)
}

export function jobEnded(state: JobState): boolean {
  return state === 'FAILED' || state === 'COMPLETED' || state === 'CANCELLED'
}

/** Whether a job has ended and cannot be retried. */
export function jobFinal({ state, canRetry }: { readonly state: JobState; readonly canRetry?: true }): boolean {
  return (state === 'COMPLETED' || state === 'CANCELLED') && canRetry !== true
}

/**
 * - PENDING: no attempt
 * - ACTIVE: has attempts or undecided results
 * - VERIFIED: a result is accepted, but not yet fetched or paid
 * - DECIDED: paid. Replaced by a new chunk if its worker is penalized while the job runs
 * - FAILED: the app fails on this chunk on every worker
 */
export type ChunkState = 'PENDING' | 'ACTIVE' | 'VERIFIED' | 'DECIDED' | 'FAILED'

/** User-facing chunk states. `checking` means that a result is not yet accepted. */
export const CHUNK_STEPS = ['waiting', 'running', 'checking', 'done', 'failed'] as const

const CHUNK_TRANSITIONS: Transitions<ChunkState> = {
  PENDING: ['ACTIVE', 'FAILED'],
  ACTIVE: ['PENDING', 'VERIFIED', 'FAILED'],
  VERIFIED: ['PENDING', 'DECIDED'],
  DECIDED: [],
  FAILED: ['PENDING']
}

export function moveChunk(id: string, from: ChunkState, to: ChunkState): ChunkState {
  return from === to ? from : move(`chunk ${id}`, CHUNK_TRANSITIONS, from, to)
}

/** An attempt has an open hold until it is SETTLED, which posts the hold, or lost, which voids it. */
export type AttemptState =
  | 'LEASED'
  | 'RUNNING'
  | 'COMMITTED'
  | 'REVEALED'
  | 'VERIFIED'
  | 'SETTLED'
  | (typeof LOST)[number]

const LOST = ['DECLINED', 'EXPIRED', 'FAILED', 'REJECTED', 'RECALLED', 'REVOKED'] as const

const ATTEMPT_TRANSITIONS: Transitions<AttemptState> = {
  LEASED: ['RUNNING', 'COMMITTED', ...LOST],
  // reference runs skip the commitment
  RUNNING: ['COMMITTED', 'REVEALED', ...LOST],
  COMMITTED: ['REVEALED', ...LOST],
  REVEALED: ['VERIFIED', ...LOST],
  // REVEALED again when a late result contradicts it
  VERIFIED: ['SETTLED', 'REVEALED', ...LOST],
  // a worker that is penalized later keeps its pay
  SETTLED: ['REVOKED'],
  DECLINED: [],
  // when its absent worker returns; see coordinator/scheduling/adoption.ts
  EXPIRED: ['RUNNING', 'COMMITTED'],
  FAILED: [],
  REJECTED: [],
  RECALLED: [],
  REVOKED: []
}

export function moveAttempt(id: string, from: AttemptState, to: AttemptState): AttemptState {
  return move(`attempt ${id}`, ATTEMPT_TRANSITIONS, from, to)
}

/** True while the worker must keep its lease alive. */
export function attemptIsLive(state: AttemptState): boolean {
  return state === 'LEASED' || state === 'RUNNING' || state === 'COMMITTED'
}

/** True while the attempt has an open hold. */
export function attemptIsOpen(state: AttemptState): boolean {
  return attemptIsLive(state) || state === 'REVEALED' || state === 'VERIFIED'
}

type Transitions<S extends string> = Readonly<Record<S, readonly S[]>>

/**
 * Returns the new state.
 * @throws NS_E_INTERNAL for an illegal transition
 */
function move<S extends string>(what: string, transitions: Transitions<S>, from: S, to: S): S {
  if (!transitions[from].includes(to))
    throw new NightshiftError('NS_E_INTERNAL', `${what} cannot move from ${from} to ${to}`)
  return to
}
