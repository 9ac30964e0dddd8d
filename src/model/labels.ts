import type { AttemptState, JobState } from './states.ts'

/** Display labels of job states. JSON uses the enum names. */
const JOB: Readonly<Record<JobState, string>> = {
  SUBMITTED: 'accepted',
  PARTITIONING: 'partitioning',
  RUNNING: 'running',
  STALLED: 'waiting',
  SETTLING: 'paying the workers',
  ASSEMBLING: 'assembling',
  DELIVERING: 'storing the result',
  COMPLETED: 'completed',
  FAILED: 'failed',
  CANCELLED: 'cancelled'
}

const ATTEMPT: Readonly<Record<AttemptState, string>> = {
  LEASED: 'handed out',
  RUNNING: 'running',
  COMMITTED: 'done',
  REVEALED: 'being checked',
  VERIFIED: 'accepted',
  SETTLED: 'paid',
  DECLINED: 'declined',
  EXPIRED: 'lost',
  FAILED: 'failed',
  REJECTED: 'wrong',
  RECALLED: 'not needed',
  REVOKED: 'withdrawn'
}

export function jobStateText(state: string): string {
  return JOB[state as JobState] ?? state.toLowerCase()
}

/** Like `jobStateText`, but a job that waits for its predecessors is "waiting" too. */
export function jobStatusText({
  state,
  reason,
  isPaused
}: {
  readonly state: string
  readonly reason?: unknown
  readonly isPaused?: true
}): string {
  if (isPaused === true) return 'paused'
  return jobStateText(state === 'SUBMITTED' && reason !== undefined ? 'STALLED' : state)
}

export function attemptStateText(state: string): string {
  return ATTEMPT[state as AttemptState] ?? state.toLowerCase()
}

/** Inverse of `attemptStateText`; also accepts the enum name. */
export function attemptStateOf(text: string): string {
  return Object.entries(ATTEMPT).find(([, shown]) => shown === text.toLowerCase())?.[0] ?? text
}

/** "1 worker", "2 workers". */
export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}

/** The last characters of a peer id, because the first are the same for all. Logs name the coordinator by its role. */
export function shortPeer(peer: string): string {
  return peer === 'coordinator' ? peer : peer.slice(-8)
}

const MAX_LISTED_NAMES = 3

/** "a, b, c and 4 more" */
export function someOf(names: readonly string[]): string {
  const more = names.length - MAX_LISTED_NAMES
  return names.slice(0, MAX_LISTED_NAMES).join(', ') + (more > 0 ? ` and ${more} more` : '')
}
