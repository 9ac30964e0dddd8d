import type { CoordinatorEvent } from './events.ts'
import { onChunkIngested, onSourceHashed } from './ingest.ts'
import { completeJob, failJob, onReceiptMade, onAssembled } from './job-end.ts'
import {
  addChunks,
  advanceJob,
  findJob,
  startRunning,
  submitJob,
  onDestinationChecked,
  onInputFetched,
  onPredecessors
} from './jobs.ts'
import { reclaimFunds } from './billing/agreements.ts'
import { growHolds } from './billing/holds.ts'
import { linkWorker, topUp } from './billing/funds.ts'
import { limitUser } from './billing/monthly-limit.ts'
import { issueReceipts, ledgerIsBehind } from './billing/receipts.ts'
import { settleDue } from './billing/settlement.ts'
import { adoptReceipts, checkpointWhenDue, requestCheckpoint } from './billing/takeover.ts'
import { removeJob, collectGarbageIfDue } from './removal.ts'
import { continueJob } from './restore.ts'
import { runAuction } from './scheduling/auction.ts'
import { leaveSlowClasses } from './verification/collusion/class-changes.ts'
import { leaseExtraRun } from './verification/collusion/extra-runs.ts'
import { leaseChunks } from './scheduling/leases.ts'
import { noteUndecided } from './verification/collusion/credit.ts'
import { countWastedAttempts } from './scheduling/wasted-attempts.ts'
import { countHosts } from './verification/collusion/missing-hosts.ts'
import { copyStragglers } from './scheduling/stragglers.ts'
import {
  dismiss,
  expireAttempts,
  extendLeaseDeadlines,
  recallDelistedWorkers,
  recallOnTrustLoss
} from './scheduling/live-leases.ts'
import { reviewStalled } from './stalled.ts'
import { isJobRunning, type Job } from './job-state.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'
import {
  auditBatches,
  dropOverdueResults,
  onResultsStored,
  reviewWaitingChunks
} from './verification/pipeline/apply.ts'
import { onResultsHeld, prefetchFiles } from './verification/pipeline/awaited-files.ts'
import { onPaidRead, readDoubtedChunks } from './verification/pipeline/paid-results.ts'
import { onReferenceDone, startReferenceRuns } from './verification/pipeline/reference-runs.ts'
import { onResultsChecked, startResultChecks } from './verification/pipeline/result-checks.ts'
import { sendRevealRequests } from './verification/pipeline/reveal-requests.ts'
import { retryOverdueReveals, onRevealComing, onRevealLost } from './verification/pipeline/reveals.ts'
import { expireEphemeralWorkers, onPeerDisconnected } from './ephemeral.ts'
import { setOwnMachine, setVouched } from './workers.ts'
import { invalidatePoolFacts, startScan } from './scheduling/pool-scans.ts'
import { dropCheckpointsOf, onCheckpointFetched } from './checkpoints.ts'
import { controlJob } from './job-control.ts'
import { releaseOldestResults } from './kept-results.ts'
import { jobTimeoutRemedy } from './remedies.ts'
import { adoptResults } from './reuse/adopt.ts'
import { assignGuests } from './verification/collusion/guest-classes.ts'
import { tellRestrictions } from './verification/restrictions.ts'
import { pardon } from './verification/pardon.ts'
import { withdrawDistrustedResults } from './verification/distrust.ts'
import { onJobWaits } from './passing-faults.ts'
import { advanceClaims, onClaimChecked } from './billing/back-pay.ts'
import { moveQueuedLeases } from './scheduling/queued-leases.ts'
import { advanceStop } from './job-stop.ts'
import { appendChunks, consumeEvents, releaseConsumed, releaseForSpace } from './open-jobs.ts'
import { handleWorkerMessage } from './worker-messages.ts'
import { followCorrectedClock } from './verification/restrictions.ts'
import { admitWorker, onWorkerConnected, passesGate } from './gate.ts'

/**
 * Handles one event deterministically: all inputs come from the turn, and all outputs go into it. Throws only to
 * reject a request (submit, abort, retry…), and then before any change.
 */
export function handleCoordinatorEvent(turn: Turn, event: CoordinatorEvent): void {
  if (isOfRemovedJob(turn, event)) return
  const { state } = turn
  switch (event.kind) {
    case 'start':
      state.responsiveSince = turn.now
      collectGarbageIfDue(turn)
      for (const job of state.jobs.values()) continueJob(turn, job)
      return recallDelistedWorkers(turn)
    case 'tick':
      return handleTick(turn)
    case 'peer-up':
      if (event.role === 'worker') onWorkerConnected(turn, event.peer, event.network)
      return
    case 'peer-down':
      state.atGate.delete(event.peer)
      return onPeerDisconnected(turn, event.peer)
    case 'message':
      if (passesGate(turn, event.peer, event.message)) handleWorkerMessage(turn, event.peer, event.message)
      return

    // job lifecycle
    case 'submit':
      return submitJob(turn, event.record)
    case 'predecessors':
      return onPredecessors(turn, findJob(state, event.jobId), event.readiness)
    case 'input-fetched':
      return onInputFetched(turn, findJob(state, event.jobId), event)
    case 'chunks':
      return addChunks(turn, findJob(state, event.jobId), event)
    case 'reused':
      return adoptResults(turn, findJob(state, event.jobId), event)
    case 'partitioned':
      return startRunning(turn, findJob(state, event.jobId), event)
    case 'chunk-ingested':
      return onChunkIngested(turn, findJob(state, event.jobId), event)
    case 'source-hashed':
      return onSourceHashed(turn, findJob(state, event.jobId), event.files)
    case 'step-failed':
      return failJob(turn, findJob(state, event.jobId), event.error)
    case 'assembled':
      return onAssembled(turn, findJob(state, event.jobId), event)
    case 'destination-checked':
      return onDestinationChecked(turn, findJob(state, event.jobId), event.warnings)
    case 'delivered':
      return completeJob(turn, findJob(state, event.jobId))
    case 'receipt-made':
      return onReceiptMade(turn, findJob(state, event.jobId), event.endedAt, event.receipt)
    case 'abort':
    case 'retry':
    case 'update':
    case 'pause':
    case 'resume':
    case 'close':
    case 'finish':
      return controlJob(turn, event)
    case 'add':
      return appendChunks(turn, findJob(state, event.jobId), event.inputs)
    case 'consume':
      return consumeEvents(turn, findJob(state, event.jobId), event.cursor)
    case 'consumed-read':
      return releaseConsumed(turn, findJob(state, event.jobId), event)
    case 'remove':
      return removeJob(turn, findJob(state, event.jobId))
    case 'free-space':
      releaseOldestResults(turn, event.bytes)
      return releaseForSpace(turn, event.bytes)

    // results
    case 'reveal-coming':
      return onRevealComing(turn, event.peer, event.attempt)
    case 'reveal-lost':
      return onRevealLost(turn, event.peer, event.attempt)
    case 'results-checked':
      return onResultsChecked(turn, findJob(state, event.jobId), event)
    case 'reference-done':
      return onReferenceDone(turn, event.attempt, event.outcome)
    case 'results-stored':
      return onResultsStored(turn, findJob(state, event.jobId), event)
    case 'checkpoint-fetched':
      return onCheckpointFetched(turn, findJob(state, event.jobId), event)
    case 'results-held':
      return onResultsHeld(state, findJob(state, event.jobId), event)
    case 'claim-checked':
      return onClaimChecked(turn, event)
    case 'paid-read':
      return onPaidRead(turn, findJob(state, event.jobId), event.read)

    case 'tools':
      state.tools = event.tools
      return
    case 'pool-notices':
      state.poolNotices = event.notices
      return
    case 'job-waits':
      return onJobWaits(turn, event.jobId, event.why)
    case 'disk':
      if (state.isFull === true) state.fullUntil = turn.now
      state.isFull = event.isFull
      return
    case 'own-machine':
      if (!event.isOwn && state.ownMachines.has(event.peer)) {
        recallOnTrustLoss(turn, ({ worker }) => worker === event.peer)
        dropCheckpointsOf(turn, [event.peer])
      }
      return setOwnMachine(turn, event.peer, event.isOwn, event.name)
    case 'dismiss':
      dismiss(turn, event)
      return tellRestrictions(turn, event.peer)
    case 'admit':
      return admitWorker(turn, event.peer)
    case 'invitations':
      state.invitations = event.open
      return
    case 'vouch':
      return setVouched(turn, event.peer, event.isVouched)
    case 'pardon':
      return pardon(turn, event.peer)

    // the ledger
    case 'top-up':
      return topUp(turn, event)
    case 'link-worker':
      return linkWorker(turn, event.worker, event.user)
    case 'limit-user':
      return limitUser(turn, event.user, event.limit)
    case 'transaction':
      return event.apply(turn)
    case 'adopt-receipts':
      return adoptReceipts(turn)
    case 'checkpoint':
      return requestCheckpoint(turn)
    case 'archived':
      for (const write of state.ledger.prune(event.upTo)) turn.write(write)
      return
  }
}

const JOB_REQUESTS = ['abort', 'retry', 'update', 'pause', 'resume', 'remove', 'close', 'finish', 'add', 'consume']

/** A job's effect may complete after the job was removed. */
function isOfRemovedJob(turn: Turn, event: CoordinatorEvent): boolean {
  const isRequest = JOB_REQUESTS.includes(event.kind)
  return !isRequest && 'jobId' in event && !turn.state.jobs.has(event.jobId)
}

/**
 * Open jobs processed per user and turn. Each may scan all workers, and a user can have thousands of unschedulable
 * jobs.
 */
const MAX_JOBS_PER_USER_TURN = 64

/** The open jobs to process in this turn, randomly sampled for users above the limit. Waiting jobs need nothing. */
function jobsOfTurn({ unfinishedJobs, chance }: CoordinatorState): readonly Job[] {
  const started = [...unfinishedJobs].filter(({ record }) => record.isWaiting !== true)
  if (started.length <= MAX_JOBS_PER_USER_TURN) return started
  const users = new Map<string, Job[]>()
  for (const job of started) {
    const jobs = users.get(job.record.user)
    if (jobs === undefined) users.set(job.record.user, [job])
    else jobs.push(job)
  }
  return [...users.values()].flatMap(jobs => {
    if (jobs.length <= MAX_JOBS_PER_USER_TURN) return jobs
    const first = Math.floor(chance() * jobs.length)
    return [...jobs.slice(first), ...jobs.slice(0, first)].slice(0, MAX_JOBS_PER_USER_TURN)
  })
}

/** Ticks come several times a second. A longer gap means the process was paused and has unread messages. */
const PAUSE_THRESHOLD_MS = 2000

/** Periodic work: expires leases, requests missing results again, pays, and detects stalled jobs. */
function handleTick(turn: Turn): void {
  const { state, now } = turn
  collectGarbageIfDue(turn)
  followCorrectedClock(turn)
  const tickGapMs = now - (state.tickedAt ?? now)
  const wasPaused = tickGapMs > PAUSE_THRESHOLD_MS
  state.tickedAt = now
  if (wasPaused) state.responsiveSince = now
  expireEphemeralWorkers(turn, tickGapMs)
  if (!startScan(turn) && !wasPaused) return
  noteUndecided(turn)
  advanceClaims(turn)
  countWastedAttempts(state)
  const jobs = jobsOfTurn(state)
  for (const job of jobs) {
    if (failIfTimedOut(turn, job)) continue
    if (wasPaused) extendLeaseDeadlines(job, tickGapMs)
    expireAttempts(turn, job)
    countHosts(turn, job)
    assignGuests(turn, job)
    retryOverdueReveals(turn, job)
    reviewWaitingChunks(turn, job)
    prefetchFiles(turn, job)
    growHolds(turn, job)
    // even if a free-of-charge worker has capacity, as it may be ineligible for the pending chunks
    reclaimFunds(turn, job)
    moveQueuedLeases(turn, job)
    copyStragglers(turn, job)
    leaveSlowClasses(turn, job)
    dropOverdueResults(turn, job)
    settleDue(turn, job)
    reviewStalled(turn, job)
  }
  leaseExtraRun(turn, jobs.filter(isJobRunning))
  for (const worker of state.workers.values()) {
    if (worker.connected || worker.inFlight.size > 0) continue
    state.workers.delete(worker.peer)
    invalidatePoolFacts(state)
  }
  // skip idle channels: every key ever paid has one, and an untrusted peer can use a new key per result
  for (const { payee, owed } of state.channels.values()) if (owed.length > 0) turn.receiptsDue.add(payee)
  turn.sendDelayed(state.delayed.overdue(now))
}

function failIfTimedOut(turn: Turn, job: Job): boolean {
  const timeoutMs = job.record.spec.config.jobTimeout * 1000
  if (timeoutMs === 0 || (job.record.pausedAt ?? turn.now) - job.record.startedAt <= timeoutMs) return false
  // the node may have started with a wrong date
  if (turn.ageOf(job.record.createdAt) <= timeoutMs) return false
  failJob(turn, job, {
    code: 'NS_E_JOB_TIMEOUT',
    message: `the job took longer than its limit of ${timeoutMs / 1000} s`,
    remedy: jobTimeoutRemedy(job.record)
  })
  return true
}

/** Runs scheduling once, after all events of the turn. */
export function finishCoordinatorTurn(turn: Turn): void {
  const jobs = jobsOfTurn(turn.state)
  const first = jobs.length === 0 ? 0 : turn.state.jobRotation++ % jobs.length
  for (const job of jobs.filter(isJobRunning)) {
    runAuction(turn, job)
    auditBatches(turn, job)
  }
  if (!ledgerIsBehind(turn.state)) leaseChunks(turn)
  for (const job of [...jobs.slice(first), ...jobs.slice(0, first)]) {
    if (isJobRunning(job)) {
      startReferenceRuns(turn, job)
      startResultChecks(turn, job)
      readDoubtedChunks(turn, job)
    }
    withdrawDistrustedResults(turn, job)
    advanceStop(turn, job)
    advanceJob(turn, job)
  }
  sendRevealRequests(turn)
  issueReceipts(turn)
  checkpointWhenDue(turn)
  turn.sendDelayed(new Set(turn.sends.map(({ peer }) => peer)))
}
