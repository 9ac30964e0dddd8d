import { OFFLINE_HOLD_MS } from '../model/checkpoint.ts'
import { reason } from '../model/reasons.ts'
import type { Message } from '../protocol/control.ts'
import { forgetUnneededContent, removeAttempt } from './attempt-lifecycle.ts'
import { isFinished, localKey } from './attempts.ts'
import { onExclusion, onRoundResult } from './auction-history.ts'
import { onDrain, onMachine, onOwnerUpdate, updateAllowance, onPublicNames } from './availability.ts'
import { declineToBid, offerChangedShares, onAnnounce, onPriced, sendOffers } from './bidding.ts'
import {
  endRejections,
  retryThrottledResumes,
  onCoordinatorUp,
  isDeniedByOwner,
  onResumeReply,
  sendHeartbeats,
  watchCredit,
  noteDownloads
} from './coordinator-session.ts'
import { noteProgress } from './current-work.ts'
import { countLoss } from './billing/credit.ts'
import {
  forgetMissedDraws,
  noteNeverDecided,
  noteRenewal,
  onDraw,
  onStanding
} from './verification/coordinator-fairness.ts'
import { onLease, unusedLeaseBucket } from './leases.ts'
import { onReceipt } from './billing/payments.ts'
import { onRecall, onRevealRequest, onTaskDone, onVerdict } from './results.ts'
import { noteContentWait, notePause, startQueued } from './run-queue.ts'
import type { CoordinatorView, WorkerEvent, WorkerState, WorkerTurn } from './state.ts'
import { returnFarOffLeases } from './weighted-turns.ts'
import {
  forgetOldCheckpoints,
  onCheckpointAck,
  onCheckpointProblem,
  onCheckpointSaved,
  reviewParked
} from './checkpoints.ts'

/**
 * Entry point of the worker's core. Deterministic, with no file, network or clock access: all decisions are recorded
 * in the turn.
 */
export function handleWorkerEvent(turn: WorkerTurn, event: WorkerEvent): void {
  const { state } = turn
  switch (event.kind) {
    case 'tick':
      return onTick(turn)
    case 'peer-up':
      if (event.role === 'coordinator') onCoordinatorUp(turn, event.peer, event.network)
      return
    case 'peer-down':
      state.coordinators.delete(event.peer)
      state.delayed.take(event.peer)
      state.priceQueue.leave(event.peer)
      return
    case 'message':
      onMessage(turn, event.peer, event.message)
      return releaseDeclinedInput(turn, event.peer, event.message)
    case 'task-done':
      return onTaskDone(turn, event.key, event.result, event.content)
    case 'downloads':
      return noteDownloads(turn, event.downloads)
    case 'assets':
      turn.state.heldAssets = event.held
      return
    case 'content-wait':
      return noteContentWait(turn, event.key, event.wait)
    case 'task-paused':
      return notePause(turn, event.key, event.isPaused)
    case 'checkpoint-saved':
      return onCheckpointSaved(turn, event)
    case 'checkpoint-problem':
      return onCheckpointProblem(turn, event.key, event.problem)
    case 'unused':
      return turn.forget(event.content)
    case 'offered':
      state.offered = event.offered
      return sendOffers(turn)
    case 'machine':
      return onMachine(turn, event.machine)
    case 'public-names':
      return onPublicNames(turn, event.names)
    case 'drain':
      return onDrain(turn, event.stops === true)
    case 'priced':
      return onPriced(turn, event.key, event.answer)
    case 'owner':
      return onOwnerUpdate(turn, event.news)
  }
}

/** Finishes a turn: deletes unreferenced content, starts tasks and flushes delayed messages. */
export function finishWorkerTurn(turn: WorkerTurn): void {
  forgetUnneededContent(turn)
  startQueued(turn)
  const addressed = new Set(turn.sends.map(({ peer }) => peer))
  const { delayed } = turn.state
  turn.sendDelayed(delayed.peers().filter(peer => addressed.has(peer) || needsFlush(turn, peer)))
}

/** Results are batched unless the coordinator needs them now to keep this worker busy. */
function needsFlush({ state, tally }: WorkerTurn, peer: string): boolean {
  const live = tally.live(peer)
  // with more leases than can run, a task that ends leaves no slot idle
  return live <= state.config.slots || state.delayed.results(peer) >= live
}

function onTick(turn: WorkerTurn): void {
  endRejections(turn)
  retryThrottledResumes(turn)
  if (isPastGracePeriod(turn)) {
    forgetOldResults(turn)
    forgetOldCheckpoints(turn)
    forgetMissedDraws(turn)
  }
  updateAllowance(turn)
  reviewParked(turn)
  returnFarOffLeases(turn)
  offerChangedShares(turn)
  sendHeartbeats(turn)
  watchCredit(turn)
  turn.sendDelayed(turn.state.delayed.overdue(turn.now))
}

/**
 * Grace period for coordinators to reconnect and pay, after startup or a sleep at least this long. What became overdue
 * meanwhile is not their fault.
 */
export const OUTAGE_GRACE_MS = 3600 * 1000

function isPastGracePeriod({ state, now }: WorkerTurn): boolean {
  const { tickedAt = -Infinity } = state
  state.tickedAt = now
  if (Math.abs(now - tickedAt) > OUTAGE_GRACE_MS) state.awakeSince = now
  return now - (state.awakeSince ?? now) >= OUTAGE_GRACE_MS
}

/** Retention of results that are neither paid nor decided. */
export const KEEP_RESULT_MS = OFFLINE_HOLD_MS

function forgetOldResults(turn: WorkerTurn): void {
  for (const [key, attempt] of turn.state.attempts) {
    if (!isFinished(attempt) || turn.now - attempt.finishedAtMs < KEEP_RESULT_MS) continue
    if (turn.ageOf(attempt.finishedAtMs) < KEEP_RESULT_MS) continue
    noteNeverDecided(turn, attempt)
    countLoss(turn, attempt)
    removeAttempt(turn, key, attempt)
  }
}

/** Receipts, handshakes and restrictions are accepted from any coordinator, work only from admitted ones. */
function onMessage(turn: WorkerTurn, peer: string, message: Message): void {
  const view = turn.state.coordinators.get(peer)
  if (view === undefined) return
  const isNewWork = message.lease !== undefined || message.announce !== undefined
  if (message.receipt !== undefined) onReceipt(turn, peer, message.receipt)
  else if (message.resumeReply !== undefined) onResumeReply(turn, view, message.resumeReply)
  else if (message.standing !== undefined) onStanding(turn, view, message.standing)
  else if (view.admitted || (isDeniedByOwner(view) && !isNewWork)) onWorkMessage(turn, view, message)
  else declineWork(turn, view, message)
}

/** Releases a declined lease's inline input, which has already been stored. */
function releaseDeclinedInput(turn: WorkerTurn, peer: string, { lease }: Message): void {
  if (lease?.input === undefined || lease.input.inline.length === 0) return
  const sha256 = lease.input.sha256.toHex()
  if (turn.state.attempts.isReferenced(sha256, lease.input.size)) return
  turn.forget([sha256])
  // storing and deleting it costs as much as a lease that never runs
  unusedLeaseBucket(turn, peer)?.take(1, turn.now)
}

function onWorkMessage(turn: WorkerTurn, view: CoordinatorView, message: Message): void {
  const { peer } = view
  if (message.announce !== undefined) {
    view.announcedAtMs = turn.now
    onAnnounce(turn, peer, message.announce)
  } else if (message.roundResult?.outcome === 'excluded') onExclusion(turn.state, peer, message.roundResult, turn.now)
  else if (message.roundResult !== undefined) onRoundResult(turn.state, peer, message.roundResult)
  else if (message.lease !== undefined) onLease(turn, peer, message.lease)
  else if (message.commitAck?.attempt !== undefined) {
    const attempt = turn.state.attempts.get(localKey(peer, message.commitAck.attempt))
    if (attempt !== undefined && isFinished(attempt)) attempt.acknowledged = true
  } else if (message.revealRequest !== undefined) onRevealRequest(turn, peer, message.revealRequest)
  else if (message.verdict !== undefined) onVerdict(turn, peer, message.verdict)
  else if (message.checkpointAck !== undefined) onCheckpointAck(turn, peer, message.checkpointAck)
  else if (message.draw !== undefined) onDraw(turn, peer, message.draw)
  else if (message.recall !== undefined)
    onRecall(turn, peer, message.recall.attempt, message.recall.reason?.code ?? 'CANCELLED')
  else if (message.heartbeatAck !== undefined) {
    noteRenewal(turn, view, message.heartbeatAck)
    noteProgress(view, message.heartbeatAck, turn.now)
    view.heartbeatIntervalMs = message.heartbeatAck.intervalMs
    for (const attempt of message.heartbeatAck.unknown) onRecall(turn, peer, attempt)
  }
}

function declineWork(turn: WorkerTurn, view: CoordinatorView, { lease, announce }: Message): void {
  const why = view.rejection ?? reason('NOT_AGREED', 'the coordinator has yet to answer')
  if (lease?.attempt !== undefined) turn.send(view.peer, { decline: { attempt: lease.attempt, reason: why } })
  else if (announce !== undefined) declineToBid(turn, view.peer, announce, why)
}

/**
 * Whether ticks have only timer work to do, such as heartbeats and schedule changes. The node then ticks less often to
 * minimize idle CPU use.
 */
export function isQuiet({ attempts, coordinators, priceQueue, delayed, draining }: WorkerState): boolean {
  if (draining !== undefined || priceQueue.asked.size > 0 || delayed.peers().length > 0) return false
  for (const { admitted, rejection, shouldDisconnect, retryResumeAtMs } of coordinators.values())
    if (shouldDisconnect === true || retryResumeAtMs !== undefined || (!admitted && rejection === undefined))
      return false
  // an accepted result only waits for its receipt
  for (const { state } of attempts.values()) if (state !== 'ACCEPTED') return false
  return true
}
