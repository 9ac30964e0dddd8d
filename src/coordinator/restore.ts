import { createHash } from 'node:crypto'
import { MINT, userAccount } from '../ledger/accounts.ts'
import { DelayedMessages } from '../kernel/turn.ts'
import type { Ledger } from '../ledger/ledger.ts'
import { loadLedger } from '../ledger/stored-ledger.ts'
import { RateLimiter } from '../util/limits/rate.ts'
import { JobQueue } from '../market/job-queue.ts'
import { LIMITS } from '../model/limits.ts'
import { reason } from '../model/reasons.ts'
import type { Signer, Store } from '../model/services.ts'
import { jobEnded, jobFinal } from '../model/states.ts'
import { attemptKey } from '../model/task.ts'
import { openAttempts } from './attempt.ts'
import { failJob, requestJobReceipt } from './job-end.ts'
import { newJob, restartPartition } from './jobs.ts'
import { loadChannels } from './billing/receipts.ts'
import { addUnpaid, notePaid } from './billing/settlement.ts'
import { endAttempt } from './scheduling/attempts.ts'
import { countHosts } from './verification/collusion/missing-hosts.ts'
import { type Chunk, chunksAt, idOf, compactChunk, isStored, type Job } from './job-state.ts'
import { type KnownMachine, type CoordinatorConfig, type CoordinatorState, RECONNECT_GRACE_MS } from './state.ts'
import {
  BACK_PAY,
  BATCHES,
  CHUNKS,
  CONTRIBUTORS,
  HAS_ADOPTED,
  INCARNATION,
  INCIDENTS,
  JOB_SPECS,
  JOBS,
  LONG_LISTS,
  MACHINES,
  DISMISSED,
  DONATIONS,
  VOUCHED,
  EPHEMERAL_WORKERS,
  OWN_MACHINES,
  OWN_WORK,
  REPUTATIONS,
  SPENDING,
  TASK_SPECS
} from './tables.ts'
import { continueIngest } from './ingest.ts'
import { learnFromEarlierJobs } from './scheduling/work-left.ts'
import type { Turn } from './turn.ts'
import { fetchResult, reviewChunk } from './verification/pipeline/apply.ts'
import { loadBatch, restoreBatches } from './verification/pipeline/audits.ts'
import { hasResultChecker, nextResultCheck } from './verification/pipeline/checker-verdicts.ts'
import { doubtPaidResults } from './verification/pipeline/paid-results.ts'
import { askForReveals } from './verification/pipeline/reveal-requests.ts'
import { newWorker } from './workers.ts'
import { lastChange, type WorkerReputation } from '../verification/worker-reputation.ts'
import { lastSeenAt, progressMs } from './scheduling/absence.ts'
import { indexChunks, noteFailure } from './job-counts.ts'
import { backfillFeed } from './result-feed.ts'
import { earlierRulesError, hasEarlierRules } from './job-rules.ts'
import { MAX_REFUSED_MACHINES } from '../model/admission.ts'
import { BoundedMap } from '../util/bounded-map.ts'

/** The identity of a coordinator, and the random id of this start. */
interface BootIdentity {
  readonly signer: Signer
  /** hex, 16 bytes */
  readonly bootId: string
  /** uniform in [0, 1); default: a PRNG seeded with `bootId` */
  readonly chance?: () => number
}

/**
 * Restores the state and durably increments the incarnation before any message uses it. Open attempts get a fresh
 * lease, since their workers may still be running.
 * @throws NS_E_DATA_CORRUPT, before any write, if the ledger and receipts disagree
 */
export async function loadCoordinator(
  store: Store,
  boot: BootIdentity,
  config: CoordinatorConfig,
  now: number
): Promise<CoordinatorState> {
  const incarnation = ((await INCARNATION.get(store)) ?? 0) + 1
  const state = freshState(boot, incarnation, config, await loadLedger(store, boot.signer))
  await loadChannels(store, state)
  if ((await HAS_ADOPTED.get(store)) === true) state.adoptsUpTo = state.ledger.head.seq
  await loadRecords(store, state, now)
  await store.batch([INCARNATION.put(state.incarnation)])
  return state
}

/** Loads everything except the ledger and channels. */
async function loadRecords(store: Store, state: CoordinatorState, now: number): Promise<void> {
  const reputations: WorkerReputation[] = []
  for await (const reputation of REPUTATIONS.values(store)) reputations.push(reputation)
  for (const reputation of reputations.sort((a, b) => lastChange(a) - lastChange(b))) {
    // stored while the clock was ahead, these would last too long
    const { nodeFailedAt } = reputation
    state.reputations.set(reputation.peer, {
      ...reputation,
      strikes: reputation.strikes.map(at => Math.min(at, now)),
      ...(nodeFailedAt === undefined ? {} : { nodeFailedAt: Math.min(nodeFailedAt, now) })
    })
  }
  for await (const [peer] of OWN_MACHINES.entries(store)) state.ownMachines.add(peer)
  for await (const [peer, record] of EPHEMERAL_WORKERS.entries(store)) state.ephemeral.set(peer, record)
  for await (const [peer] of DISMISSED.entries(store)) state.dismissed.add(peer)
  for await (const [peer] of VOUCHED.entries(store)) state.vouched.add(peer)
  for await (const [worker, user] of CONTRIBUTORS.entries(store)) state.contributors.set(worker, user)
  for await (const [user, spending] of SPENDING.entries(store)) state.spending.set(user, spending)
  for await (const [peer, donation] of DONATIONS.entries(store)) state.donations.set(peer, donation)
  for await (const [key, claim] of BACK_PAY.entries(store)) state.claims.set(key, claim)
  const machines: (readonly [string, KnownMachine])[] = []
  for await (const entry of MACHINES.entries(store)) machines.push(entry)
  for (const [peer, machine] of machines.sort(([, a], [, b]) => a.seenAt - b.seenAt)) state.machines.set(peer, machine)
  for await (const incident of INCIDENTS.values(store)) state.incidents.push(incident)
  for await (const [id, stored] of JOBS.entries(store)) {
    const spec = await JOB_SPECS.get(store, id)
    if (spec === undefined) continue
    const job = newJob({ ...stored, spec })
    state.jobs.set(id, job)
    if (!jobFinal(job.record)) await loadChunks(store, state, job, now)
    if (jobEnded(job.record.state)) continue
    state.unfinishedJobs.add(job)
    adoptAttempts(state, job, now)
  }
}

/** Bounds the per-host payment channel quotas. */
const MAX_PAID_HOSTS = 10_000

/** The state of a coordinator that has a ledger and nothing else. */
export function freshState(
  { signer, bootId, chance = seededUniform(bootId) }: BootIdentity,
  incarnation: number,
  config: CoordinatorConfig,
  ledger: Ledger
): CoordinatorState {
  return {
    self: signer.self,
    signer,
    incarnation,
    bootId,
    chance,
    config,
    ledger,
    channels: new Map(),
    receiptMemory: new RateLimiter(LIMITS.receiptByteRate, MAX_PAID_HOSTS),
    contributors: new Map(),
    spending: new Map(),
    ahead: new Map(),
    adoptsUpTo: -1,
    adoptedFrom: new Set(),
    jobs: new Map(),
    unfinishedJobs: new Set(),
    newJobs: new RateLimiter(LIMITS.memberJobRate, Infinity),
    wastedAttempts: new Map(),
    lastGcAt: 0,
    workers: new Map(),
    scannedAt: 0,
    poolFacts: new Map(),
    ownMachines: new Set(config.own),
    ephemeral: new Map(),
    atGate: new Map(),
    refused: new BoundedMap(MAX_REFUSED_MACHINES),
    invitations: [],
    dismissed: new Set(),
    vouched: new Set(),
    machines: new Map(),
    donations: new Map(),
    reputations: new Map(),
    incidents: [],
    unpaid: new Map(),
    claims: new Map(),
    delayed: new DelayedMessages(),
    batchId: 0,
    longLists: new WeakMap(),
    awaitedFiles: new WeakMap(),
    referenceRuns: new Set(),
    resultChecks: new Set(),
    jobQueue: new JobQueue(),
    jobRotation: 0,
    responsiveSince: 0
  }
}

async function loadChunks(store: Store, state: CoordinatorState, job: Job, now: number): Promise<void> {
  const task = await TASK_SPECS.get(store, job.record.id)
  if (task !== undefined) job.task = { ref: task }
  for await (const chunk of CHUNKS.values(store, job.record.id)) {
    if (job.record.hasEarlierRules === undefined && hasEarlierRules(job.record, chunk.attempts))
      job.record.hasEarlierRules = true
    clampTimestamps(chunk, now)
    job.chunks[chunk.index] = compactChunk(job, chunk)
    noteFailure(job, chunk)
    if (chunk.state === 'DECIDED') {
      notePaid(state, job, chunk)
      continue
    }
    for (const { epoch, result } of chunk.attempts) {
      if (result?.isLong !== true) continue
      delete result.isLong
      result.files = (await LONG_LISTS.get(store, [job.record.id, chunk.index, epoch])) ?? []
      state.longLists.set(result, result.files)
    }
  }
  for await (const [id, stored] of BATCHES.entries(store, job.record.id)) loadBatch(job, id, stored)
  for await (const { worker, units } of OWN_WORK.values(store, job.record.id))
    job.ownOverflow.set(worker, BigInt(units))
  // the last ones may have been released
  if (job.record.open !== undefined) job.chunks.length = job.record.chunkCount
  indexChunks(job)
  const stored = job.chunks.filter(isStored)
  for (const chunk of stored.sort((a, b) => a.storedAt - b.storedAt)) addUnpaid(state, job, chunk)
}

function adoptAttempts(state: CoordinatorState, job: Job, now: number): void {
  for (const chunk of chunksAt(job, job.active)) {
    for (const attempt of openAttempts(chunk)) {
      if (attempt.worker === state.self) continue
      attempt.expiresAt = now + state.config.leaseTtlMs
      const worker = state.workers.get(attempt.worker) ?? newWorker(attempt.worker, false)
      if (attempt.state === 'LEASED' || attempt.state === 'RUNNING') {
        worker.inFlight.add(attemptKey(idOf({ job, chunk, attempt })), chunk.input.sha256, Infinity, attempt.leasedAt)
        job.runningHolds.add(attempt)
      }
      state.workers.set(attempt.worker, worker)
    }
  }
}

/** Credits the opening balance once per data directory. Returns false if already done. */
export async function openingTransfer(
  store: Store,
  state: CoordinatorState,
  amount: bigint,
  now: number
): Promise<boolean> {
  if (state.ledger.head.seq > 0) return false
  const { writes } = state.ledger.apply({
    key: 'opening-balance',
    at: now,
    incarnation: state.incarnation,
    transfers: [
      { kind: 'direct', debit: MINT, credit: userAccount(state.config.user), amount, ref: { note: 'opening balance' } }
    ]
  })
  await store.batch(writes)
  return true
}

/** A seeded PRNG, uniform in [0, 1). */
export function seededUniform(seed: string): () => number {
  let block = Buffer.alloc(0)
  let at = 0
  let count = 0
  return () => {
    if (at >= block.length) {
      block = createHash('sha256').update(`nightshift/chance/1\0${seed}/${count++}`).digest()
      at = 0
    }
    const word = block.readUInt32LE(at)
    at += 4
    return word / 2 ** 32
  }
}

/** Maximum backoff after a failed run or transfer. */
const MAX_BACKOFF_MS = 300_000

/** Clamps timestamps stored while the clock was ahead. Otherwise the chunk would stall until the clock caught up. */
function clampTimestamps(chunk: Chunk, now: number): void {
  const past = (at: number): number => Math.min(at, now)
  const wait = (until: number): number => Math.min(until, now + MAX_BACKOFF_MS)
  if (chunk.storedAt !== undefined) chunk.storedAt = past(chunk.storedAt)
  if (chunk.retryAtMs !== undefined) chunk.retryAtMs = wait(chunk.retryAtMs)
  chunk.attempts = chunk.attempts.map(attempt => {
    const { commitment } = attempt
    if (attempt.state === 'COMMITTED' && attempt.reveal.askedAt !== undefined)
      attempt.reveal.askedAt = past(attempt.reveal.askedAt)
    if ('retryAtMs' in attempt && attempt.retryAtMs !== undefined) attempt.retryAtMs = wait(attempt.retryAtMs)
    if (commitment !== undefined) {
      commitment.at = past(commitment.at)
      if (commitment.slotFreeAt !== undefined) commitment.slotFreeAt = past(commitment.slotFreeAt)
    }
    return { ...attempt, leasedAt: past(attempt.leasedAt) }
  })
}

/** Resumes a job from its stored state. */
export function continueJob(turn: Turn, job: Job): void {
  if (job.record.events === undefined && !jobFinal(job.record)) backfillFeed(turn, job)
  if (!jobEnded(job.record.state) && hasEarlierRules(job.record))
    return failJob(turn, job, earlierRulesError(job.record))
  for (const worker of job.record.doubted ?? []) doubtPaidResults(turn, job, worker)
  switch (job.record.state) {
    case 'SUBMITTED':
      if (job.record.isWaiting !== true) turn.effect({ kind: 'fetch-input', jobId: job.record.id })
      return
    case 'PARTITIONING':
      return restartPartition(turn, job)
    case 'COMPLETED':
    case 'FAILED':
    case 'CANCELLED':
      return requestJobReceipt(turn, job)
    case 'ASSEMBLING':
      return turn.effect({ kind: 'assemble', jobId: job.record.id })
    case 'DELIVERING':
      return turn.effect({ kind: 'deliver', jobId: job.record.id })
    case 'RUNNING':
    case 'STALLED':
      learnFromEarlierJobs(turn.state, job)
      countHosts(turn, job)
      restoreBatches(job)
      continueIngest(turn, job)
      for (const chunk of chunksAt(job, job.active)) continueChunk(turn, job, chunk)
      return
    default:
  }
}

function continueChunk(turn: Turn, job: Job, chunk: Chunk): void {
  const { self, config } = turn.state
  for (const attempt of openAttempts(chunk)) {
    if (attempt.worker !== self) {
      // count from now, as no heartbeat could arrive during startup
      attempt.expiresAt = turn.now + Math.max(config.leaseTtlMs, RECONNECT_GRACE_MS)
      attempt.unobservedMs = progressMs(turn.state, { job, chunk, attempt }, lastSeenAt(turn.state, attempt))
      if (attempt.state === 'COMMITTED') attempt.reveal = { lost: attempt.reveal.lost }
    } else if (attempt.state === 'RUNNING') {
      const why = reason('WORKER_GONE', 'the coordinator was restarted during its reference run')
      endAttempt(turn, { job, chunk, attempt }, 'EXPIRED', why)
    }
  }
  if (chunk.state === 'VERIFIED') {
    fetchResult(turn, job, chunk)
    return
  }
  askForReveals(turn, job, chunk)
  // restart interrupted result checks
  if (hasResultChecker(job) || nextResultCheck(turn.state, job, chunk) !== undefined) reviewChunk(turn, job, chunk)
}
