import { incarnationIsValid, takeoverProblem } from '../ledger/incarnation.ts'
import { asksToSettle, highest, mustDisconnect, REFUSE_MS } from '../ledger/payment-channel.ts'
import { incarnationFromWire, incarnationToWire, receiptToWire } from '../ledger/payment-receipt.ts'
import { recordOf } from './billing/accounts.ts'
import { TokenBucket } from '../util/limits/rate.ts'
import { formatByc } from '../model/bytechip.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { AttemptId } from '../model/task.ts'
import type { Heartbeat, Paused, ResumeReply } from '../protocol/control.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { isFinished, type WorkerAttempt } from './attempts.ts'
import { MAX_BIDS_PER_COORDINATOR, OFFER_TTL_MS, sendOffer } from './bidding.ts'
import { saveRecord } from './billing/coordinator-records.ts'
import { creditFor, debtProblem, debtReason, evictNewCoordinators } from './billing/credit.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { isNearResultQuota } from './leases.ts'
import { coordinatorDenied } from './owner/restrictions.ts'
import { onRecall, sendCommit } from './results.ts'
import type { CoordinatorView, WorkerState, WorkerTurn } from './state.ts'
import { announceCheckpoints, isPaused } from './checkpoints.ts'
import { refusalOf } from '../model/restriction.ts'
import { MAX_REPORTED_DOWNLOADS } from '../model/download.ts'
import type { WorkerDownload } from './downloads.ts'

const HEARTBEAT_MS = 3000
/**
 * Extra heartbeat delay when there is no lease to renew, and the most that a coordinator can ask for. The total stays
 * under 10 s, after which it sends a more expensive probe.
 */
const IDLE_MS = 5000
/** Retry interval for settlement requests. */
const SETTLE_REQUEST_MS = 10_000

/**
 * Starts the resume handshake with a newly connected coordinator. Its work is refused until both agree on past state.
 */
export function onCoordinatorUp(turn: WorkerTurn, peer: string, network?: string): void {
  const { enforcesQuotas } = coordinatorPolicy(turn.state, peer)
  const view: CoordinatorView = {
    peer,
    ...(network === undefined || !enforcesQuotas ? {} : { network }),
    admitted: false,
    bids: new BoundedMap(MAX_BIDS_PER_COORDINATOR),
    nextHeartbeatMs: turn.now + HEARTBEAT_MS,
    nextOfferMs: turn.now + OFFER_TTL_MS / 3,
    nextSettleRequestMs: 0,
    starts: new TokenBucket(1000 / CLAIM_INTERVAL_MS, CLAIM_BURST, turn.now)
  }
  turn.state.coordinators.set(peer, view)
  sendResume(turn, view)
}

/** Sends the resume message: live attempts, the highest receipt and the last agreed incarnation. */
function sendResume(turn: WorkerTurn, view: CoordinatorView): void {
  const { channel, agreedStart } = recordOf(turn.state, view.peer)
  const receipt = highest(channel)
  const { name, lentTo } = turn.state.config
  turn.send(view.peer, {
    resume: {
      // a machine's name often names its owner
      name: coordinatorDenied(turn.state, view.peer) === undefined ? name : undefined,
      invitation: lentTo?.get(view.peer)?.invitation,
      // heartbeats list the rest
      live: liveAttempts(turn.state, view.peer).slice(0, MAX_ATTEMPTS_PER_MESSAGE),
      ...pausedAttempts(turn.state, view.peer),
      ...(receipt === undefined ? {} : { receipt: receiptToWire(receipt) }),
      ...(agreedStart === undefined ? {} : { seen: incarnationToWire(agreedStart) })
    }
  })
}

/** A member can leave more results here than fit in one message. */
const MAX_ATTEMPTS_PER_MESSAGE = 4096

/**
 * Attempts that the coordinator may still want, which excludes accepted ones. Those with no result known to it come
 * first, because it considers them lost if the resume message omits them.
 */
function liveAttempts(state: WorkerState, coordinator: string): AttemptId[] {
  const rank = (attempt: WorkerAttempt): number => (isFinished(attempt) ? 1 + Number(attempt.acknowledged) : 0)
  return [...state.attempts.values()]
    .filter(attempt => attempt.coordinator === coordinator && attempt.state !== 'ACCEPTED')
    .sort((a, b) => rank(a) - rank(b))
    .map(({ id }) => id)
}

/** The field that marks live attempts as paused, if there are any. */
function pausedAttempts(state: WorkerState, coordinator: string): { paused?: Paused } {
  const attempts = [...state.attempts.unfinished.values()]
    .filter(attempt => attempt.coordinator === coordinator && isPaused(state, attempt))
    .map(({ id }) => id)
  return attempts.length === 0 ? {} : { paused: { attempts: attempts.slice(0, MAX_ATTEMPTS_PER_MESSAGE) } }
}

/**
 * Rate limit on incarnation claims: each costs a signature check, a write and resending all commitments. A coordinator
 * may need two in a row, rarely three.
 */
const CLAIM_INTERVAL_MS = 5000
const CLAIM_BURST = 2

/** Completes the handshake: admits the coordinator if both agree, and resends commitments. */
export function onResumeReply(turn: WorkerTurn, view: CoordinatorView, reply: ResumeReply): void {
  const { state } = turn
  const { peer } = view
  if (refusalOf(view) !== undefined) delete view.restrictions
  if (view.admitted && isSameIncarnation(state, peer, reply)) {
    // duplicate or late reply: its receipt state may be stale
    for (const attempt of reply.drop) onRecall(turn, peer, attempt)
    return
  }
  if (!view.starts.tryTake(turn.now)) {
    view.retryResumeAtMs ??= turn.now + CLAIM_INTERVAL_MS
    return
  }
  const denied = coordinatorDenied(state, peer)
  if (denied !== undefined && !hasResultsOf(state, peer)) return rejectCoordinator(turn, view, denied)
  const problem = debtProblem(turn, peer) ?? agreeOnIncarnation(turn, peer, reply)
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
    // heartbeats resend the remaining unacknowledged ones
    if (++repeated === MAX_RESENT_COMMITS) return
  }
}

function hasResultsOf({ attempts }: WorkerState, peer: string): boolean {
  return attempts.values().some(attempt => attempt.coordinator === peer && isFinished(attempt))
}

function isSameIncarnation(state: WorkerState, peer: string, { claim }: ResumeReply): boolean {
  const { agreedStart } = recordOf(state, peer)
  return (
    claim !== undefined && agreedStart?.incarnation === claim.incarnation && agreedStart.bootId === claim.bootId.toHex()
  )
}

/**
 * Checks that the reply is from the coordinator's latest incarnation and that its ledger has every receipt issued to
 * this worker. Records the incarnation, or returns the problem.
 */
function agreeOnIncarnation(turn: WorkerTurn, peer: string, reply: ResumeReply): Reason | undefined {
  const { agreedStart, channel, proof } = recordOf(turn.state, peer)
  if (proof !== undefined) return equivocationReason(peer)
  if (reply.claim === undefined) return reason('CLAIM_INVALID', 'its reply has no incarnation claim')
  const start = incarnationFromWire(reply.claim)
  if (!incarnationIsValid(peer, start, turn.state.signer))
    return reason('CLAIM_INVALID', 'its incarnation claim has an invalid signature')
  const stale = takeoverProblem(agreedStart, start)
  if (stale !== undefined) return stale
  const { seq, hash, cumulative } = channel
  const isOtherReceipt = reply.receiptSeq === seq && seq > 0 && reply.receiptHash.toHex() !== hash
  if (reply.receiptSeq < seq || isOtherReceipt) {
    return reason(
      'COORDINATOR_BEHIND',
      `its ledger knows receipt ${reply.receiptSeq} to this worker, it has signed receipt ${seq} for ` +
        `${formatByc(cumulative)} BYC${isOtherReceipt ? ' with different content' : ''}: it is an old copy, or was lost`
    )
  }
  saveRecord(turn, peer, { agreedStart: start })
  evictNewCoordinators(turn)
  return undefined
}

export function equivocationReason(coordinator: string): Reason {
  return reason('EQUIVOCATION', `${coordinator} has signed receipts that contradict each other; the proof is kept here`)
}

/** Sends a refusal. Afterwards only receipts are accepted from this coordinator. */
export function rejectCoordinator(turn: WorkerTurn, view: CoordinatorView, why: Reason): void {
  const { agreedStart } = recordOf(turn.state, view.peer)
  const isNewReason = view.rejection?.text !== why.text
  view.admitted = false
  view.rejection = why
  turn.send(view.peer, {
    refusal: { reason: why, ...(agreedStart === undefined ? {} : { seen: incarnationToWire(agreedStart) }) }
  })
  if (isNewReason) turn.warn(`coordinator rejected: ${why.text}`, { coordinator: view.peer, code: why.code })
}

/** Restarts the handshake once the cause of a rejection is gone. */
export function resumeAfterRejection(turn: WorkerTurn, view: CoordinatorView): void {
  view.rejection = reason('NOT_AGREED', 'the coordinator has yet to answer')
  sendResume(turn, view)
}

/** Whether the owner has denied this coordinator. Existing results are still revealed and paid. */
export function isDeniedByOwner(view: CoordinatorView): boolean {
  return view.rejection?.code === 'OWNER_DENIES'
}

/** On each tick, retries handshakes whose reply was dropped by the rate limit and may now be stale. */
export function retryThrottledResumes(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    if (view.retryResumeAtMs === undefined || turn.now < view.retryResumeAtMs) continue
    delete view.retryResumeAtMs
    sendResume(turn, view)
  }
}

/** On each tick, disconnects coordinators that owe too much and resumes with those that have paid. */
export function endRejections(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    if (view.shouldDisconnect === true) {
      delete view.shouldDisconnect
      turn.effect({ kind: 'disconnect', peer: view.peer, why: view.rejection?.text ?? 'it owes too much' })
    } else if (view.rejection?.code === 'CREDIT_LIMIT' && debtProblem(turn, view.peer) === undefined)
      resumeAfterRejection(turn, view)
  }
}

/** On each tick, sends the heartbeats, resume messages and offers that are due. */
export function sendHeartbeats(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    const { peer } = view
    if (!view.admitted && !(isDeniedByOwner(view) && liveAttempts(turn.state, peer).length > 0)) {
      resendResume(turn, view)
      continue
    }
    if (view.admitted && view.nextOfferMs <= turn.now) {
      view.nextOfferMs = turn.now + OFFER_TTL_MS / 3
      sendOffer(turn, peer)
    }
    if (view.nextHeartbeatMs > turn.now) continue
    const live = liveAttempts(turn.state, peer)
    const askedMs = (view.heartbeatIntervalMs ?? HEARTBEAT_MS) - HEARTBEAT_MS
    if (view.nextHeartbeatMs + (live.length === 0 ? IDLE_MS : Math.min(askedMs, IDLE_MS)) > turn.now) continue
    view.nextHeartbeatMs = turn.now + HEARTBEAT_MS
    resendCommits(turn, peer)
    const { load } = turn.state.owner.seen
    const showsLoad = load !== undefined && coordinatorPolicy(turn.state, peer).hasOwnerAccess
    const report = {
      ...(showsLoad ? { load } : {}),
      ...pausedAttempts(turn.state, peer),
      ...downloadsFor(turn.state, peer)
    }
    do turn.send(peer, { heartbeat: { live: live.splice(0, MAX_ATTEMPTS_PER_MESSAGE), sentAtMs: turn.now, ...report } })
    while (live.length > 0)
    announceCheckpoints(turn, peer)
  }
}

/** A coordinator hears at once when its downloads begin or end, and otherwise with each heartbeat. */
export function noteDownloads({ state, now }: WorkerTurn, downloads: readonly WorkerDownload[]): void {
  const coordinatorsOf = (list: readonly WorkerDownload[] = []): Set<string> => new Set(list.map(it => it.coordinator))
  for (const peer of coordinatorsOf(downloads).symmetricDifference(coordinatorsOf(state.downloads))) {
    const view = state.coordinators.get(peer)
    if (view !== undefined) view.nextHeartbeatMs = Math.min(view.nextHeartbeatMs, now)
  }
  state.downloads = downloads
}

function downloadsFor({ downloads = [] }: WorkerState, peer: string): Pick<Heartbeat, 'downloads'> {
  const reports = downloads
    .filter(({ coordinator }) => coordinator === peer)
    .slice(0, MAX_REPORTED_DOWNLOADS)
    .map(({ job, id, bytes }) => ({ jobId: job, id, bytes }))
  return reports.length === 0 ? {} : { downloads: { reports } }
}

/** The resume message or its reply may have been lost. */
function resendResume(turn: WorkerTurn, view: CoordinatorView): void {
  if (view.rejection !== undefined || view.nextHeartbeatMs > turn.now) return
  view.nextHeartbeatMs = turn.now + HEARTBEAT_MS
  sendResume(turn, view)
}

/** Per round of resends. A coordinator that never acknowledges can accumulate thousands. */
const MAX_RESENT_COMMITS = 1000

/**
 * Resends commitments not acknowledged within a heartbeat: they were lost, or the coordinator crashed before storing
 * them.
 */
function resendCommits(turn: WorkerTurn, peer: string): void {
  let repeated = 0
  for (const attempt of turn.state.attempts.values()) {
    if (attempt.coordinator !== peer || !isFinished(attempt) || attempt.acknowledged) continue
    if (turn.now - (attempt.commitSentAtMs ?? -Infinity) < HEARTBEAT_MS) continue
    sendCommit(turn, attempt)
    if (++repeated === MAX_RESENT_COMMITS) return
  }
}

/**
 * On each tick, requests settlement from coordinators low on credit or storage quota, and rejects those that owe too
 * much.
 */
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
      view.shouldDisconnect = true
    } else if (
      turn.now >= view.nextSettleRequestMs &&
      (needsSettlement(turn, view.peer, apart) || isNearResultQuota(turn, view.peer))
    ) {
      view.nextSettleRequestMs = turn.now + SETTLE_REQUEST_MS
      turn.send(view.peer, { settleRequest: {} })
    }
  }
}

/** @param apart a member with a separate credit line, see `creditFor` */
function needsSettlement(turn: WorkerTurn, coordinator: string, apart: string | undefined): boolean {
  return [...new Set([undefined, apart])].some(member => {
    const { exposure, extraExposure, limit } = creditFor(turn, coordinator, member)
    return extraExposure > 0n || asksToSettle(exposure, limit)
  })
}
