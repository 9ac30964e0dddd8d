import { recordOf } from '../../billing/worker/accounts.ts'
import type { Reason } from '../../model/reasons.ts'
import type { Draw, HeartbeatAck, RevealRequest } from '../../protocol/control.ts'
import { fromHex, hex } from '../../util/hex.ts'
import { coordinatorPolicy } from '../../worker/coordinator-policy.ts'
import { drawProblem } from '../rules/audit-draw.ts'
import { type Deeds, unfairness, withDeed } from '../rules/coordinator-reputation.ts'
import { LEAST_AUDIT_RATE, MOST_AUDIT_RATE } from '../rules/worker-reputation.ts'
import type { FinishedAttempt, WorkerAttempt } from '../../worker/attempts.ts'
import { saveRecord } from '../../billing/worker/coordinator-records.ts'
import type { CoordinatorView, WorkerState, WorkerTurn } from '../../worker/state.ts'

/**
 * Why this worker takes no new work from a coordinator. It still finishes and reveals what it began. Its owner's may
 * treat it in any way.
 */
export function unfairTo(state: WorkerState, coordinator: string, now: number): Reason | undefined {
  if (!coordinatorPolicy(state, coordinator).enforcesFairness) return undefined
  return unfairness(recordOf(state, coordinator).reputation, now)
}

/** Adds to a coordinator's reputation, and warns the owner when the coordinator becomes unfair by it. */
export function noteDeed(turn: WorkerTurn, coordinator: string, deed: keyof Deeds, weight = 1): void {
  const before = unfairTo(turn.state, coordinator, turn.now)
  const { reputation } = recordOf(turn.state, coordinator)
  saveRecord(turn, coordinator, { reputation: withDeed(reputation, deed, turn.now, weight) })
  const why = unfairTo(turn.state, coordinator, turn.now)
  if (why !== undefined && before === undefined)
    turn.warn(`no new work for this coordinator: ${why.text}`, { coordinator, code: why.code })
}

/**
 * Counts what became of a result against its coordinator, unless it is of a member's job. A member has many ways to
 * have results come to nothing, and a few short ones would end the work for all other users for weeks. The credit that
 * a coordinator gets falls all the same.
 */
export function noteFault(
  turn: WorkerTurn,
  { coordinator, member }: Pick<WorkerAttempt, 'coordinator' | 'member'>,
  deed: keyof Deeds,
  weight = 1
): void {
  if (member === undefined) noteDeed(turn, coordinator, deed, weight)
}

/** The worker kept a result for a day, and the coordinator neither decided nor paid it. */
export function noteNeverDecided(turn: WorkerTurn, attempt: FinishedAttempt): void {
  if (attempt.state === 'ACCEPTED') noteFault(turn, attempt, 'unpaid')
  else if (attempt.state === 'REVEALED') noteFault(turn, attempt, 'late')
}

/** With these the coordinator says that it has not heard of the attempt for too long, or does not know it. */
const UNHEARD: readonly (string | undefined)[] = [
  'LEASE_EXPIRED',
  'LEASE_LOST',
  'STALE_EPOCH',
  'RESULT_UNAVAILABLE',
  undefined
]
/** That may be true, or its decision was lost on the way, so it weighs little. */
export const EXCUSED = 0.05
/**
 * These come of what a user does, the app or another worker: else one could have all workers take an honest coordinator
 * for unfair. What it saw of such results, and never paid, lowers its credit all the same.
 */
const CAUSED_BY_USERS: readonly (string | undefined)[] = [
  'JOB_ENDED',
  'CHUNK_FAILED',
  'BANNED',
  'LEASES_EXPIRED',
  'MEMORY_EXCEEDED',
  'NUMERIC_CLASS_DIFFERS',
  'RESULT_CHECKER_FAILED'
]

/**
 * The coordinator recalls an attempt without having decided it. That is late when it has seen the result, or knows that
 * there is one.
 * @param code its reason; undefined when it only says that it does not know the attempt
 */
export function noteRecall(turn: WorkerTurn, attempt: WorkerAttempt, code: string | undefined): void {
  const { state } = attempt
  // also after its verdict: a result is decided again when another worker that gave it is struck
  if (CAUSED_BY_USERS.includes(code)) return
  if (state === 'ACCEPTED') return noteFault(turn, attempt, 'unpaid')
  if (state !== 'REVEALED' && !(state === 'COMMITTED' && attempt.acknowledged)) return
  const weight = state === 'REVEALED' ? 1 : 0.5
  if (mayBeUnheard(turn, attempt, code)) noteFault(turn, attempt, 'late', EXCUSED)
  else noteFault(turn, attempt, 'late', weight)
}

/** A result that was shown without being asked for may have been lost on the way. */
function mayBeUnheard(turn: WorkerTurn, attempt: FinishedAttempt, code: string | undefined): boolean {
  if (code === 'LEASE_EXPIRED') return !wasRenewed(turn, attempt)
  return UNHEARD.includes(code) || !attempt.acknowledged
}

/** True while the coordinator's own answer to a heartbeat that named the attempt rules out that its lease has ended. */
function wasRenewed({ state, now }: WorkerTurn, { coordinator, leasedAtMs }: FinishedAttempt): boolean {
  const answered = state.coordinators.get(coordinator)?.answeredHeartbeat
  return answered !== undefined && leasedAtMs < answered.sentAtMs && now < answered.sentAtMs + answered.ttlMs
}

/**
 * The coordinator answered a heartbeat, so it renewed the leases when it got it: after that heartbeat was sent. Later
 * ones may have been lost.
 */
export function noteRenewal(turn: WorkerTurn, view: CoordinatorView, { sentAtMs, ttlMs }: HeartbeatAck): void {
  if (sentAtMs > turn.now || sentAtMs < (view.answeredHeartbeat?.sentAtMs ?? 0)) return
  view.answeredHeartbeat = { sentAtMs, ttlMs }
}

/** Results that all batches of which a draw is due may have together: one result can be in any number of them. */
const MOST_DUE_RESULTS = 65_536

/** A draw that was not shown by then never will be. */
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
    lotHash: fromHex(lotHash),
    commitment: commitments[place] as Uint8Array
  }))
  const { dueDraws } = turn.state
  dueDraws.set(drawKey(coordinator, merkleRoot), { coordinator, member: attempts[0]?.member, members, since: turn.now })
  let due = 0
  for (const draw of dueDraws.values()) due += draw.members.length
  for (const [key, draw] of dueDraws) {
    if (due <= MOST_DUE_RESULTS) return
    due -= draw.members.length
    dueDraws.delete(key)
  }
}

/**
 * The coordinator shows what it audited of a batch. Its lots, which the leases fixed, and this worker's commitments
 * must have drawn exactly that.
 */
export function onDraw(turn: WorkerTurn, coordinator: string, { merkleRoot, lots, drawn, jobId }: Draw): void {
  const key = drawKey(coordinator, merkleRoot)
  const due = turn.state.dueDraws.get(key)
  if (due === undefined) return
  turn.state.dueDraws.delete(key)
  const problem = drawProblem(due.members, lots, drawn, { least: LEAST_AUDIT_RATE, most: MOST_AUDIT_RATE })
  if (problem !== undefined) turn.warn(`a forged draw: ${problem}`, { coordinator, job: jobId })
  noteDeed(turn, coordinator, problem === undefined ? 'fairDraws' : 'forged')
}

export function forgetMissedDraws(turn: WorkerTurn): void {
  for (const [key, due] of turn.state.dueDraws) {
    if (turn.now - due.since < DRAW_DUE_MS) return
    turn.state.dueDraws.delete(key)
    noteFault(turn, due, 'missingDraws')
  }
}

function drawKey(coordinator: string, merkleRoot: Uint8Array): string {
  return `${coordinator}/${hex(merkleRoot)}`
}
