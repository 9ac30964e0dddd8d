import { failureFromWire, reasonFromWire } from '../protocol/codec.ts'
import type { Message } from '../protocol/control.ts'
import { resendOverdueReceipts, onReceiptAck } from './billing/receipts.ts'
import { settleWorker } from './billing/settlement.ts'
import { compareReceipts, onRejected } from './billing/takeover.ts'
import { recordLoad } from './reports/machine-load.ts'
import { findAttempt } from './scheduling/attempts.ts'
import { onBid, onNoBid } from './scheduling/auction.ts'
import { onDecline, onHeartbeat, onLeaseAck, onResume } from './scheduling/live-leases.ts'
import { keepTaskLog } from './task-logs.ts'
import type { Turn } from './turn.ts'
import { onTaskFailed } from './verification/pipeline/failures.ts'
import { askForReveal, askForReveals, onCommit, collectResultsOf } from './verification/pipeline/reveal-requests.ts'
import { onReveal } from './verification/pipeline/reveals.ts'
import { noteReturnedLease } from './ephemeral.ts'
import { onOffer } from './workers.ts'
import { onCheckpoint, onRollback } from './checkpoints.ts'
import { adopt } from './scheduling/adoption.ts'
import { recordDownloads } from './reports/downloads.ts'

export function handleWorkerMessage(turn: Turn, peer: string, message: Message): void {
  const { state } = turn
  // a result's content may arrive after its worker was disconnected and evicted, and is still valid
  if (message.reveal !== undefined) {
    onReveal(turn, peer, message.reveal)
    return
  }
  const worker = state.workers.get(peer)
  // a peer that reconnected in another role could renew its leases without ever being asked to reveal
  if (worker?.connected !== true) return
  if (message.offer !== undefined) onOffer(turn, worker, message.offer)
  else if (message.drain !== undefined) {
    // once for each drain, since it visits all active chunks
    const isNew = !worker.draining
    worker.draining = true
    if (isNew) collectResultsOf(turn, peer)
    for (const job of state.unfinishedJobs) job.live.awards.delete(peer)
  }
  // leases
  else if (message.bid !== undefined) onBid(turn, peer, message.bid)
  else if (message.noBid !== undefined) onNoBid(turn, peer, message.noBid)
  else if (message.leaseAck !== undefined) onLeaseAck(turn, peer, message.leaseAck.attempt)
  else if (message.decline !== undefined) {
    noteReturnedLease(turn, worker, message.decline.attempt)
    onDecline(turn, peer, message.decline.attempt, reasonFromWire(message.decline.reason))
  } else if (message.heartbeat !== undefined) {
    onHeartbeat(turn, peer, message.heartbeat)
    recordLoad(worker, message.heartbeat, turn.now)
    recordDownloads(turn, worker, message.heartbeat)
    resendOverdueReceipts(turn, worker)
  } else if (message.resume !== undefined) {
    delete worker.rejection
    compareReceipts(turn, peer, message.resume)
    for (const found of onResume(turn, peer, message.resume)) {
      const { job, chunk, attempt } = found
      if (attempt.reveal.askedAt === undefined && !job.late.has(chunk.index)) askForReveals(turn, job, chunk)
      else askForReveal(turn, found)
    }
  }
  // results
  else if (message.commit !== undefined) {
    adopt(turn, peer, message.commit.attempt)
    onCommit(turn, peer, message.commit)
  } else if (message.failed !== undefined)
    onTaskFailed(turn, peer, { ...message.failed, reason: failureFromWire(message.failed.reason) })
  else if (message.checkpoint !== undefined) {
    const found = findAttempt(state, peer, message.checkpoint.attempt)
    if (found !== undefined) onCheckpoint(turn, found, message.checkpoint)
  } else if (message.rollback !== undefined) {
    const found = findAttempt(state, peer, message.rollback.attempt)
    if (found !== undefined) onRollback(turn, found, message.rollback.keptMs, reasonFromWire(message.rollback.reason))
  } else if (message.log !== undefined) {
    const found = findAttempt(state, peer, message.log.attempt)
    if (found !== undefined) keepTaskLog(turn, found, message.log)
  }
  // payment
  else if (message.receiptAck !== undefined) {
    delete worker.settleAsked
    onReceiptAck(turn, peer, message.receiptAck)
  } else if (message.settleRequest !== undefined) {
    worker.settleAsked = true
    settleWorker(turn, peer)
  } else if (message.refusal !== undefined) onRejected(turn, peer, message.refusal)
}
