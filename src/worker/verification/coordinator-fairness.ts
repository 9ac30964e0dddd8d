import { recordOf } from '../billing/accounts.ts'
import type { Reason } from '../../model/reasons.ts'
import type { Draw, HeartbeatAck, RevealRequest, Standing } from '../../protocol/control.ts'
import { coordinatorPolicy } from '../coordinator-policy.ts'
import { drawProblem } from '../../verification/audit-draw.ts'
import { type ConductCounts, unfairness, withConduct } from '../../verification/coordinator-reputation.ts'
import { MIN_AUDIT_RATE, MAX_AUDIT_RATE } from '../../verification/worker-reputation.ts'
import type { FinishedAttempt, WorkerAttempt } from '../attempts.ts'
import { saveRecord } from '../billing/coordinator-records.ts'
import type { CoordinatorView, WorkerState, WorkerTurn } from '../state.ts'
import { inOneLine, reasonFromWire } from '../../protocol/codec.ts'
import { refusalOf } from '../../model/restriction.ts'

/**
 * Why this worker refuses new work from a coordinator; started work still completes. The owner's coordinators are
 * exempt.
 */
export function unfairTo(state: WorkerState, coordinator: string, now: number): Reason | undefined {
  if (!coordinatorPolicy(state, coordinator).enforcesFairness) return undefined
  return unfairness(recordOf(state, coordinator).reputation, now)
}

/** Adds to a coordinator's reputation, and warns the owner when the coordinator becomes unfair by it. */
export function recordConduct(turn: WorkerTurn, coordinator: string, kind: keyof ConductCounts, weight = 1): void {
  const before = unfairTo(turn.state, coordinator, turn.now)
  const { reputation } = recordOf(turn.state, coordinator)
  saveRecord(turn, coordinator, { reputation: withConduct(reputation, kind, turn.now, weight) })
  const why = unfairTo(turn.state, coordinator, turn.now)
  if (why !== undefined && before === undefined)
    turn.warn(`no new work for this coordinator: ${why.text}`, { coordinator, code: why.code })
}

/**
 * Records a fault, except in a member's job: a member can easily waste results, and a few would block all other users
 * for weeks. The coordinator's credit still falls.
 */
export function noteFault(
  turn: WorkerTurn,
  { coordinator, member }: Pick<WorkerAttempt, 'coordinator' | 'member'>,
  kind: keyof ConductCounts,
  weight = 1
): void {
  if (member === undefined) recordConduct(turn, coordinator, kind, weight)
}

/** The worker kept a result for a day, and the coordinator neither decided nor paid it. */
export function noteNeverDecided(turn: WorkerTurn, attempt: FinishedAttempt): void {
  if (attempt.state === 'ACCEPTED') noteFault(turn, attempt, 'unpaid')
  else if (attempt.state === 'REVEALED') noteFault(turn, attempt, 'late')
}

/** Recall codes meaning that the attempt timed out or is unknown. */
const MESSAGE_LOSS_CODES: readonly (string | undefined)[] = [
  'LEASE_EXPIRED',
  'LEASE_LOST',
  'STALE_EPOCH',
  'RESULT_UNAVAILABLE',
  undefined
]
/** Weight of a fault that message loss could explain. */
export const EXCUSED = 0.05
/**
 * Recall codes that a user, app or other worker can trigger, and so must not discredit the coordinator. Unpaid
 * revealed results still reduce its credit.
 */
const CAUSED_BY_USERS: readonly (string | undefined)[] = [
  'JOB_ENDED',
  'NOT_DETERMINISTIC',
  'CHUNK_FAILED',
  'BANNED',
  'LEASES_EXPIRED',
  'MEMORY_EXCEEDED',
  'NUMERIC_CLASS_DIFFERS',
  'RESULT_CHECKER_FAILED'
]

/**
 * Records a recall as late if the coordinator knew of the result.
 * @param code the reason; undefined if it just reports the attempt as unknown
 */
export function noteRecall(turn: WorkerTurn, attempt: WorkerAttempt, code: string | undefined): void {
  const { state } = attempt
  // also after its verdict: a result is decided again when another worker that gave it is struck
  if (CAUSED_BY_USERS.includes(code)) return
  if (state === 'ACCEPTED') return noteFault(turn, attempt, 'unpaid')
  if (state !== 'REVEALED' && !(state === 'COMMITTED' && attempt.acknowledged)) return
  const weight = state === 'REVEALED' ? 1 : 0.5
  if (mayBeMessageLoss(turn, attempt, code)) noteFault(turn, attempt, 'late', EXCUSED)
  else noteFault(turn, attempt, 'late', weight)
}

/** True if message loss could explain the recall, as with an unacknowledged immediate reveal. */
function mayBeMessageLoss(turn: WorkerTurn, attempt: FinishedAttempt, code: string | undefined): boolean {
  if (code === 'LEASE_EXPIRED') return !wasRenewed(turn, attempt)
  return MESSAGE_LOSS_CODES.includes(code) || !attempt.acknowledged
}

/** True while an acknowledged heartbeat proves that the lease has not expired. */
function wasRenewed({ state, now }: WorkerTurn, { coordinator, leasedAtMs }: FinishedAttempt): boolean {
  const answered = state.coordinators.get(coordinator)?.answeredHeartbeat
  return answered !== undefined && leasedAtMs < answered.sentAtMs && now < answered.sentAtMs + answered.ttlMs
}

/**
 * Records a heartbeat acknowledgement: the leases were renewed no earlier than its send time. Later heartbeats may
 * have been lost.
 */
export function noteRenewal(turn: WorkerTurn, view: CoordinatorView, { sentAtMs, ttlMs }: HeartbeatAck): void {
  if (sentAtMs > turn.now || sentAtMs < (view.answeredHeartbeat?.sentAtMs ?? 0)) return
  view.answeredHeartbeat = { sentAtMs, ttlMs }
}

/** Maximum results across batches awaiting a draw. One result can be in any number of batches. */
const MAX_DUE_RESULTS = 65_536

/** Deadline for disclosing a draw. */
const DRAW_DUE_MS = 24 * 3600 * 1000

/** Remembers a batch that is about to be revealed, so that its draw can be checked. */
export function expectDraw(
  turn: WorkerTurn,
  coordinator: string,
  { merkleRoot, drawFollows }: RevealRequest,
  attempts: readonly WorkerAttempt[],
  commitments: readonly Uint8Array[]
): void {
  if (!drawFollows) return
  const members = attempts.map(({ lotHash }, place) => ({
    lotHash: Uint8Array.fromHex(lotHash),
    commitment: commitments[place] as Uint8Array
  }))
  const { dueDraws } = turn.state
  dueDraws.set(drawKey(coordinator, merkleRoot), { coordinator, member: attempts[0]?.member, members, since: turn.now })
  let due = 0
  for (const draw of dueDraws.values()) due += draw.members.length
  for (const [key, draw] of dueDraws) {
    if (due <= MAX_DUE_RESULTS) return
    due -= draw.members.length
    dueDraws.delete(key)
  }
}

/** Verifies a disclosed draw against the secret hashes in the leases and this worker's commitments. */
export function onDraw(turn: WorkerTurn, coordinator: string, { merkleRoot, lots, drawn, jobId }: Draw): void {
  const key = drawKey(coordinator, merkleRoot)
  const due = turn.state.dueDraws.get(key)
  if (due === undefined) return
  turn.state.dueDraws.delete(key)
  const problem = drawProblem(due.members, lots, drawn, { min: MIN_AUDIT_RATE, max: MAX_AUDIT_RATE })
  if (problem !== undefined) turn.warn(`a forged draw: ${problem}`, { coordinator, job: jobId })
  recordConduct(turn, coordinator, problem === undefined ? 'fairDraws' : 'forged')
}

export function forgetMissedDraws(turn: WorkerTurn): void {
  for (const [key, due] of turn.state.dueDraws) {
    if (turn.now - due.since < DRAW_DUE_MS) return
    turn.state.dueDraws.delete(key)
    noteFault(turn, due, 'missingDraws')
  }
}

function drawKey(coordinator: string, merkleRoot: Uint8Array): string {
  return `${coordinator}/${merkleRoot.toHex()}`
}

/** Keeps a coordinator's bans and exclusions of this worker for its owner. Nothing else depends on them. */
export function onStanding(turn: WorkerTurn, view: CoordinatorView, { restrictions }: Standing): void {
  view.restrictions = restrictions.map(({ reason, scope, until }) => ({
    reason: reasonFromWire(reason),
    scope: inOneLine(scope),
    ...(until === undefined ? {} : { until })
  }))
  const refusal = refusalOf(view)
  if (refusal === undefined || view.wasRefused === true) return
  view.wasRefused = true
  turn.warn(`a coordinator has refused this worker: ${refusal.text}`, { coordinator: view.peer, code: refusal.code })
}
