import type { CoordinatorEvent } from './events.ts'
import { attachedExtension } from './extension.ts'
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
import { onWorkerUp, setOwnMachine, setVouched } from './workers.ts'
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

/**
 * Handles one event deterministically: all inputs come from the turn, and all outputs go into it. Throws only to
 * reject a request (submit, abort, retry…), and then before any change.
 */
export function handleCoordinatorEvent(turn: Turn, event: CoordinatorEvent): void {
  const { state } = turn
  if (isOfRemovedJob(turn, event)) return
  switch (event.kind) {
    case 'start':
      state.responsiveSince = turn.now
      collectGarbageIfDue(turn)
      for (const job of state.jobs.values()) continueJob(turn, job)
      recallDelistedWorkers(turn)
      break
    case 'tick':
      handleTick(turn)
      break
    case 'peer-up':
      if (event.role === 'worker') onWorkerUp(turn, event.peer, event.network, event.agent)
      break
    case 'peer-down':
      onPeerDisconnected(turn, event.peer)
      break
    case 'message':
      handleWorkerMessage(turn, event.peer, event.message)
      break

    // job lifecycle
    case 'submit':
      submitJob(turn, event.record)
      break
    case 'predecessors':
      onPredecessors(turn, findJob(state, event.jobId), event.readiness)
      break
    case 'input-fetched':
      onInputFetched(turn, findJob(state, event.jobId), event)
      break
    case 'chunks':
      addChunks(turn, findJob(state, event.jobId), event)
      break
    case 'reused':
      adoptResults(turn, findJob(state, event.jobId), event)
      break
    case 'partitioned':
      startRunning(turn, findJob(state, event.jobId), event)
      break
    case 'chunk-ingested':
      onChunkIngested(turn, findJob(state, event.jobId), event)
      break
    case 'source-hashed':
      onSourceHashed(turn, findJob(state, event.jobId), event.files)
      break
    case 'step-failed':
      failJob(turn, findJob(state, event.jobId), event.error)
      break
    case 'assembled':
      onAssembled(turn, findJob(state, event.jobId), event)
      break
    case 'destination-checked':
      onDestinationChecked(turn, findJob(state, event.jobId), event.warnings)
      break
    case 'delivered':
      completeJob(turn, findJob(state, event.jobId))
      break
    case 'receipt-made':
      onReceiptMade(turn, findJob(state, event.jobId), event.endedAt, event.receipt)
      break
    case 'abort':
    case 'retry':
    case 'update':
    case 'pause':
    case 'resume':
    case 'close':
    case 'finish':
      controlJob(turn, event)
      break
    case 'add':
      appendChunks(turn, findJob(state, event.jobId), event.inputs)
      break
    case 'consume':
      consumeEvents(turn, findJob(state, event.jobId), event.cursor)
      break
    case 'consumed-read':
      releaseConsumed(turn, findJob(state, event.jobId), event)
      break
    case 'remove':
      removeJob(turn, findJob(state, event.jobId))
      break
    case 'free-space':
      releaseOldestResults(turn, event.bytes)
      releaseForSpace(turn, event.bytes)
      break

    // results
    case 'reveal-coming':
      onRevealComing(turn, event.peer, event.attempt)
      break
    case 'reveal-lost':
      onRevealLost(turn, event.peer, event.attempt)
      break
    case 'results-checked':
      onResultsChecked(turn, findJob(state, event.jobId), event)
      break
    case 'reference-done':
      onReferenceDone(turn, event.attempt, event.outcome)
      break
    case 'results-stored':
      onResultsStored(turn, findJob(state, event.jobId), event)
      break
    case 'checkpoint-fetched':
      onCheckpointFetched(turn, findJob(state, event.jobId), event)
      break
    case 'results-held':
      onResultsHeld(state, findJob(state, event.jobId), event)
      break
    case 'claim-checked':
      onClaimChecked(turn, event)
      break
    case 'paid-read':
      onPaidRead(turn, findJob(state, event.jobId), event.read)
      break

    case 'tools':
      state.tools = event.tools
      break
    case 'pool-notices':
      state.poolNotices = event.notices
      break
    case 'job-waits':
      onJobWaits(turn, event.jobId, event.why)
      break
    case 'disk':
      if (state.isFull === true) state.fullUntil = turn.now
      state.isFull = event.isFull
      break
    case 'own-machine':
      if (!event.isOwn && state.ownMachines.has(event.peer)) {
        recallOnTrustLoss(turn, ({ worker }) => worker === event.peer)
        dropCheckpointsOf(turn, [event.peer])
      }
      setOwnMachine(turn, event.peer, event.isOwn, event.name)
      break
    case 'dismiss':
      dismiss(turn, event)
      tellRestrictions(turn, event.peer)
      break
    case 'bundle':
      state.bundle = event.bundle
      for (const peer of state.workers.keys()) tellRestrictions(turn, peer)
      break
    case 'vouch':
      setVouched(turn, event.peer, event.isVouched)
      break
    case 'pardon':
      pardon(turn, event.peer)
      break

    // the ledger
    case 'top-up':
      topUp(turn, event)
      break
    case 'link-worker':
      linkWorker(turn, event.worker, event.user)
      break
    case 'limit-user':
      limitUser(turn, event.user, event.limit)
      break
    case 'transaction':
      event.apply(turn)
      break
    case 'adopt-receipts':
      adoptReceipts(turn)
      break
    case 'checkpoint':
      requestCheckpoint(turn)
      break
    case 'archived':
      for (const write of state.ledger.prune(event.upTo)) turn.write(write)
      break
  }
  attachedExtension(state)?.afterEvent(turn, event)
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
function jobsOfTurn({ openJobs, chance }: CoordinatorState): readonly Job[] {
  const started = [...openJobs].filter(({ record }) => record.isWaiting !== true)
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
