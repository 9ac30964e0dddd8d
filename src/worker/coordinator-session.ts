import { incarnationIsValid, takeoverProblem } from '../billing/ledger/incarnation.ts'
import { asksToSettle, highest, mustDisconnect, REFUSE_MS } from '../billing/ledger/payment-channel.ts'
import { incarnationFromWire, incarnationToWire, receiptToWire } from '../billing/ledger/payment-receipt.ts'
import { recordOf } from '../billing/worker/accounts.ts'
import { TokenBucket } from '../limits/rate.ts'
import { formatByc } from '../model/bytechip.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { AttemptId } from '../model/task.ts'
import type { ResumeReply } from '../protocol/control.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { hex } from '../util/hex.ts'
import { isFinished, type WorkerAttempt } from './attempts.ts'
import { MOST_BIDS, OFFER_TTL_MS, sendOffer } from './bidding.ts'
import { saveRecord } from '../billing/worker/coordinator-records.ts'
import { creditFor, debtProblem, debtReason, forgetNewcomers } from '../billing/worker/credit.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { crowds } from './leases.ts'
import { coordinatorDenied } from './owner/restrictions.ts'
import { onRecall, sendCommit } from './results.ts'
import type { CoordinatorView, WorkerState, WorkerTurn } from './state.ts'

const HEARTBEAT_MS = 3000
/**
 * How much later it comes without a lease to renew. A coordinator asks who was silent for 10 s whether it is there,
 * which costs more.
 */
const IDLE_MS = 5000
/** A coordinator that does not settle is asked again after this time. */
const SETTLE_REQUEST_MS = 10_000

/** A coordinator has connected. The worker greets it, and works for it once both agree on what happened before. */
export function onCoordinatorUp(turn: WorkerTurn, peer: string, network?: string): void {
  const { enforcesQuotas } = coordinatorPolicy(turn.state, peer)
  const view: CoordinatorView = {
    peer,
    ...(network === undefined || !enforcesQuotas ? {} : { network }),
    admitted: false,
    bids: new BoundedMap(MOST_BIDS),
    nextHeartbeatMs: turn.now + HEARTBEAT_MS,
    nextOfferMs: turn.now + OFFER_TTL_MS / 3,
    nextSettleRequestMs: 0,
    starts: new TokenBucket(1000 / START_EVERY_MS, STARTS_AT_ONCE, turn.now)
  }
  turn.state.coordinators.set(peer, view)
  greet(turn, view)
}

/**
 * Sends what this worker has of a coordinator: live attempts, the highest receipt, and the start it last agreed with.
 */
function greet(turn: WorkerTurn, view: CoordinatorView): void {
  const { channel, agreedStart } = recordOf(turn.state, view.peer)
  const receipt = highest(channel)
  turn.send(view.peer, {
    resume: {
      ...turn.state.extension?.resumeFields(view.peer),
      // heartbeats name the other results
      live: liveAttempts(turn.state, view.peer).slice(0, MOST_NAMED),
      ...(receipt === undefined ? {} : { receipt: receiptToWire(receipt) }),
      ...(agreedStart === undefined ? {} : { seen: incarnationToWire(agreedStart) })
    }
  })
}

/** Attempts that one message names: a member can leave more results here than fit into it. */
const MOST_NAMED = 4096

/**
 * Attempts a coordinator may still want. An accepted one only waits for its receipt. First come those of which it knows
 * no result: it takes them for lost when a greeting does not name them.
 */
function liveAttempts(state: WorkerState, coordinator: string): AttemptId[] {
  const rank = (attempt: WorkerAttempt): number => (isFinished(attempt) ? 1 + Number(attempt.acknowledged) : 0)
  return [...state.attempts.values()]
    .filter(attempt => attempt.coordinator === coordinator && attempt.state !== 'ACCEPTED')
    .sort((a, b) => rank(a) - rank(b))
    .map(({ id }) => id)
}

/**
 * A coordinator may say this often which start it is: each time costs a signature and a write, and has all commitments
 * repeated. It may need a second start at once, and hardly a third.
 */
const START_EVERY_MS = 5000
const STARTS_AT_ONCE = 2

/** The coordinator answers the greeting. The worker admits it if both agree, and repeats its commitments. */
export function onResumeReply(turn: WorkerTurn, view: CoordinatorView, reply: ResumeReply): void {
  const { state } = turn
  const { peer } = view
  if (view.admitted && isSameStart(state, peer, reply)) {
    // a second or late answer: what it says of receipts may be out of date
    for (const attempt of reply.drop) onRecall(turn, peer, attempt)
    return
  }
  if (!view.starts.tryTake(turn.now)) {
    view.greetAgainMs ??= turn.now + START_EVERY_MS
    return
  }
  const denied = coordinatorDenied(state, peer)
  if (denied !== undefined && !hasResultsOf(state, peer)) return rejectCoordinator(turn, view, denied)
  const problem = debtProblem(turn, peer) ?? agreeOnStart(turn, peer, reply)
  if (problem !== undefined) return rejectCoordinator(turn, view, problem)
  for (const attempt of reply.drop) onRecall(turn, peer, attempt)
  if (denied === undefined) {
    view.admitted = true
    delete view.rejection
    sendOffer(turn, peer)
  } else rejectCoordinator(turn, view, denied)
  let repeated = 0
  for (const attempt of state.attempts.values()) {
    if (attempt.coordinator !== peer || !isFinished(attempt) || attempt.state === 'ACCEPTED') continue
    sendCommit(turn, attempt)
    // heartbeats repeat the others, as far as they are not acknowledged
    if (++repeated === MOST_REPEATED) return
  }
}

function hasResultsOf({ attempts }: WorkerState, peer: string): boolean {
  return [...attempts.values()].some(attempt => attempt.coordinator === peer && isFinished(attempt))
}

/** True when the answer comes from the start of the coordinator that this worker last agreed with. */
function isSameStart(state: WorkerState, peer: string, { claim }: ResumeReply): boolean {
  const { agreedStart } = recordOf(state, peer)
  return (
    claim !== undefined && agreedStart?.incarnation === claim.incarnation && agreedStart.bootId === hex(claim.bootId)
  )
}

/**
 * Checks that the answer comes from the latest start of the coordinator, and that its ledger knows every receipt it
 * signed to this worker. Remembers the start if so; otherwise returns the problem.
 */
function agreeOnStart(turn: WorkerTurn, peer: string, reply: ResumeReply): Reason | undefined {
  const { agreedStart, channel, proof } = recordOf(turn.state, peer)
  if (proof !== undefined) return equivocationReason(peer)
  if (reply.claim === undefined) return reason('CLAIM_INVALID', 'it does not say which start of the coordinator it is')
  const start = incarnationFromWire(reply.claim)
  if (!incarnationIsValid(peer, start, turn.state.signer))
    return reason('CLAIM_INVALID', 'what it says of its start is not signed by it')
  const stale = takeoverProblem(agreedStart, start)
  if (stale !== undefined) return stale
  const { seq, hash, cumulative } = channel
  const isOtherReceipt = reply.receiptSeq === seq && seq > 0 && hex(reply.receiptHash) !== hash
  if (reply.receiptSeq < seq || isOtherReceipt) {
    return reason(
      'COORDINATOR_BEHIND',
      `its ledger knows receipt ${reply.receiptSeq} to this worker, it has signed receipt ${seq} for ` +
        `${formatByc(cumulative)} BYC${isOtherReceipt ? ' with another content' : ''}: it is an old copy, or was lost`
    )
  }
  saveRecord(turn, peer, { agreedStart: start })
  forgetNewcomers(turn)
  return undefined
}

export function equivocationReason(coordinator: string): Reason {
  return reason('EQUIVOCATION', `${coordinator} has signed receipts that contradict each other; the proof is kept here`)
}

/** From now on the worker takes only receipts from this coordinator, and tells it why. */
export function rejectCoordinator(turn: WorkerTurn, view: CoordinatorView, why: Reason): void {
  const { agreedStart } = recordOf(turn.state, view.peer)
  const isNews = view.rejection?.text !== why.text
  view.admitted = false
  view.rejection = why
  turn.send(view.peer, {
    refusal: { reason: why, ...(agreedStart === undefined ? {} : { seen: incarnationToWire(agreedStart) }) }
  })
  if (isNews) turn.warn(`coordinator rejected: ${why.text}`, { coordinator: view.peer, code: why.code })
}

/** The reason for a rejection is gone: the worker greets the coordinator as if it had just connected. */
export function greetAfterRejection(turn: WorkerTurn, view: CoordinatorView): void {
  view.rejection = reason('NOT_AGREED', 'the coordinator has yet to answer')
  greet(turn, view)
}

/** The owner wants no more work of this coordinator. The worker still reveals its results, and is paid for them. */
export function onlyFinishesFor(view: CoordinatorView): boolean {
  return view.rejection?.code === 'OWNER_DENIES'
}

/**
 * At each tick: greets coordinators again that said too often which start they are. Their last word was not taken, and
 * may be out of date by now.
 */
export function greetAgain(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    if (view.greetAgainMs === undefined || turn.now < view.greetAgainMs) continue
    delete view.greetAgainMs
    greet(turn, view)
  }
}

/** At each tick: disconnects coordinators that owe too much, and greets those that have paid since. */
export function endRejections(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    if (view.hangUp === true) {
      delete view.hangUp
      turn.effect({ kind: 'disconnect', peer: view.peer, why: view.rejection?.text ?? 'it owes too much' })
    } else if (view.rejection?.code === 'CREDIT_LIMIT' && debtProblem(turn, view.peer) === undefined)
      greetAfterRejection(turn, view)
  }
}

/** At each tick: sends the heartbeats, greetings and offers that are due. */
export function sendHeartbeats(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    const { peer } = view
    if (!view.admitted && !(onlyFinishesFor(view) && liveAttempts(turn.state, peer).length > 0)) {
      repeatGreeting(turn, view)
      continue
    }
    if (view.admitted && view.nextOfferMs <= turn.now) {
      view.nextOfferMs = turn.now + OFFER_TTL_MS / 3
      sendOffer(turn, peer)
    }
    if (view.nextHeartbeatMs > turn.now) continue
    const live = liveAttempts(turn.state, peer)
    if (live.length === 0 && view.nextHeartbeatMs + IDLE_MS > turn.now) continue
    view.nextHeartbeatMs = turn.now + HEARTBEAT_MS
    repeatCommits(turn, peer)
    const { load } = turn.state.owner.seen
    const report = load !== undefined && coordinatorPolicy(turn.state, peer).hasOwnerAccess ? { load } : {}
    do turn.send(peer, { heartbeat: { live: live.splice(0, MOST_NAMED), sentAtMs: turn.now, ...report } })
    while (live.length > 0)
  }
}

/** A greeting or its answer may have been lost. */
function repeatGreeting(turn: WorkerTurn, view: CoordinatorView): void {
  if (view.rejection !== undefined || view.nextHeartbeatMs > turn.now) return
  view.nextHeartbeatMs = turn.now + HEARTBEAT_MS
  greet(turn, view)
}

/** Commitments repeated at a time. A coordinator that never acknowledges any can have thousands here. */
const MOST_REPEATED = 1000

/**
 * A commitment that is not acknowledged by the next heartbeat was lost, or the coordinator died before it stored it.
 */
function repeatCommits(turn: WorkerTurn, peer: string): void {
  let repeated = 0
  for (const attempt of turn.state.attempts.values()) {
    if (attempt.coordinator !== peer || !isFinished(attempt) || attempt.acknowledged) continue
    if (turn.now - (attempt.commitSentAtMs ?? -Infinity) < HEARTBEAT_MS) continue
    sendCommit(turn, attempt)
    if (++repeated === MOST_REPEATED) return
  }
}

/** At each tick: asks coordinators to settle whose results take credit or room, and rejects those that owe too much. */
export function watchCredit(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    if (!view.admitted) continue
    const { exposure, unpaid, extraExposure, limit, apart } = creditFor(turn, view.peer)
    const hasExtra = extraExposure > 0n
    if (
      mustDisconnect(exposure - extraExposure, unpaid - Number(hasExtra), limit) &&
      coordinatorPolicy(turn.state, view.peer).limitsCredit
    ) {
      saveRecord(turn, view.peer, { rejectedUntilMs: turn.now + REFUSE_MS })
      rejectCoordinator(turn, view, debtReason(exposure, limit, REFUSE_MS))
      view.hangUp = true
    } else if (turn.now >= view.nextSettleRequestMs && (needsPay(turn, view.peer, apart) || crowds(turn, view.peer))) {
      view.nextSettleRequestMs = turn.now + SETTLE_REQUEST_MS
      turn.send(view.peer, { settleRequest: {} })
    }
  }
}

/** @param apart a member with a credit of their own, see `creditFor` */
function needsPay(turn: WorkerTurn, coordinator: string, apart: string | undefined): boolean {
  return [...new Set([undefined, apart])].some(member => {
    const { exposure, extraExposure, limit } = creditFor(turn, coordinator, member)
    return extraExposure > 0n || asksToSettle(exposure, limit)
  })
}
