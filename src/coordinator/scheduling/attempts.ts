import { billingOf } from '../billing/policy.ts'
import { type Reason, reason, type ReasonCode } from '../../model/reasons.ts'
import { attemptIsLive, attemptIsOpen, type ChunkState, moveChunk } from '../../model/states.ts'
import { type AttemptId, attemptKey } from '../../model/task.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { canRunReference } from '../verification/local-checks.ts'
import { fixedReplicas } from '../verification/policy.ts'
import { type Evidence, evidenceToWire } from '../../verification/evidence.ts'
import { withNodeFailure } from '../../verification/worker-reputation.ts'
import {
  type Attempt,
  attemptsIn,
  transitionAttempt,
  type EndedAttempt,
  firstResults,
  demoteChecks,
  holdersOf,
  isOfHost,
  openAttempts
} from '../attempt.ts'
import { currentAppIndex } from '../job-app.ts'
import { type Chunk, type AttemptContext, idOf, type Job, newChunk } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { LONG_LISTS } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { noteMissed } from '../verification/collusion/unable-hosts.ts'
import { slotsOf, wakeWorker } from '../workers.ts'
import { chunkNumericClass } from '../verification/comparability.ts'
import { earnLeases } from './lease-quota.ts'
import { reputationOf } from '../verification/trust.ts'
import { dropCheckpoint } from '../checkpoints.ts'
import { recordEnd } from '../lost-time.ts'
import { isAbsent } from './absence.ts'
import { failedChunkRemedy } from '../remedies.ts'
import { countFailed, indexOpenChunk } from '../job-counts.ts'
import { publishFailure } from '../result-feed.ts'

/** Finds an open attempt of this worker. A message about any other is stale. */
export function findAttempt(
  state: CoordinatorState,
  worker: string,
  id: AttemptId | undefined
): AttemptContext | undefined {
  if (id === undefined) return undefined
  const job = state.jobs.get(id.jobId)
  const chunk = job?.chunks[id.chunk]
  const attempt = chunk?.attempts.find(candidate => candidate.epoch === id.epoch)
  if (job === undefined || chunk === undefined || attempt === undefined) return undefined
  return attempt.worker === worker && attemptIsOpen(attempt.state) ? { job, chunk, attempt } : undefined
}

interface EndOptions {
  readonly evidence?: Evidence
  readonly retryAtMs?: number
  readonly lapses?: boolean
}

/**
 * Ends an open attempt unpaid: voids its hold, notifies the worker and requeues the chunk if needed.
 * @param evidence sent to the worker to justify a rejection
 * @param lapses its worker is absent and is not told, so that the attempt can be adopted later
 */
export function endAttempt(
  turn: Turn,
  found: AttemptContext,
  to: EndedAttempt['state'],
  why: Reason,
  { evidence, retryAtMs, lapses = false }: EndOptions = {}
): void {
  const { job, chunk, attempt } = found
  const id = idOf(found)
  const wasLive = attemptIsLive(attempt.state)
  if (attempt.commitment === undefined) attempt.endedAt ??= turn.now
  const ended = transitionAttempt<EndedAttempt>(attempt, id, {
    state: to,
    reason: why,
    ...(retryAtMs === undefined ? {} : { retryAtMs })
  })
  dropResultFiles(turn, found)
  const value = attempt.result?.value
  // Colluders could trigger draws with a result that they then withdraw, and cheat where accomplices were drawn. Keep
  // the checks while another result remains, or they could repeatedly void those of a correct one.
  if (value !== undefined && firstResults(chunk).length === 0) demoteChecks(chunk)
  if (attempt.holdId !== '') {
    turn.book({
      key: `void:${attemptKey(id)}`,
      transfers: [
        {
          kind: 'void',
          holdId: attempt.holdId,
          ref: { job: id.jobId, chunk: id.chunk, epoch: id.epoch, note: why.code }
        }
      ]
    })
  }
  releaseAttemptSlot(turn, found)
  const loss = recordEnd(turn, { job, chunk, attempt: ended })
  if (lapses) ended.lapse = { at: turn.now, ...(loss === undefined ? {} : { loss }) }
  // refund the lease: the app or other workers may be at fault, and this is bounded per chunk
  if (to === 'FAILED' || (to === 'RECALLED' && ['SUPERSEDED', 'MEMORY_EXCEEDED', 'TIMEOUT'].includes(why.code)))
    earnLeases(job, attempt.worker, 1)
  const batch = job.live.batches.get(attempt.commitment?.batch?.id ?? '')
  if (batch !== undefined) batch.dirty = true
  if ((to === 'EXPIRED' && !lapses) || to === 'RECALLED')
    turn.send(attempt.worker, { recall: { attempt: id, reason: why } })
  else if (to === 'REJECTED' || to === 'REVOKED')
    turn.send(attempt.worker, {
      verdict: {
        attempt: id,
        accepted: false,
        reason: why,
        amount: 0n,
        ...(evidence === undefined ? {} : { evidence: evidenceToWire(evidence) })
      }
    })
  if (to === 'FAILED' || to === 'DECLINED' || to === 'EXPIRED') noteMissed(found, why)
  pruneUninformative(chunk)
  if (wasLive || to === 'REJECTED') requeue(turn, job, chunk)
  turn.saveChunk(job, chunk)
}

/** Call when an attempt's result no longer counts. */
export function dropResultFiles(turn: Turn, found: AttemptContext): void {
  const { result } = found.attempt
  if (result === undefined) return
  const { jobId, chunk, epoch } = idOf(found)
  if (result.files !== undefined) {
    // an untrusted worker's list can take tens of megabytes
    if (turn.state.longLists.delete(result)) turn.write(LONG_LISTS.delete([jobId, chunk, epoch]))
    delete result.files
  }
  // a trickling transfer would otherwise pin its files on disk
  if (holdersOf(found.chunk, result.value).length === 0)
    turn.effect({ kind: 'stop-fetch', jobId, chunk, value: result.value })
}

/** Recalls an attempt whose chunk was decided by others. */
export function recallSuperseded(turn: Turn, found: AttemptContext): void {
  endAttempt(turn, found, 'RECALLED', reason('SUPERSEDED', 'the chunk was decided by other results'))
}

export function releaseAttemptSlot(turn: Turn, found: AttemptContext): void {
  const key = attemptKey(idOf(found))
  const worker = turn.state.workers.get(found.attempt.worker)
  found.job.runningHolds.delete(found.attempt)
  if (found.attempt.worker === turn.state.self) turn.state.referenceRuns.delete(key)
  else if (worker !== undefined) {
    const begunAt = worker.inFlight.begunAt(key)
    if (begunAt !== undefined) found.attempt.queuedMs = begunAt - found.attempt.leasedAt
    const overMs = worker.inFlight.delete(key, slotsOf(worker), turn.now)
    wakeWorker(turn, worker)
    if (overMs > 0) turn.state.jobQueue.noteOverrun(found.job.record.user, overMs)
  }
}

/** Uninformative attempts kept in a chunk's record. */
const MAX_UNINFORMATIVE = 8
/** Like a decline, these outcomes say nothing about the chunk. */
const UNINFORMATIVE: readonly ReasonCode[] = [
  'LEASE_LOST',
  'BAD_REVEAL',
  'RESULT_UNAVAILABLE',
  'BANNED',
  'NUMERIC_CLASS_DIFFERS'
]

/**
 * Such attempts are free for a Sybil attacker. They must neither grow the chunk's record, which is rewritten on every
 * change, nor exhaust its retries.
 */
function pruneUninformative(chunk: Chunk): void {
  // keep those with a retry time: `retryLater` counts them, and they are bounded per host
  const uninformative = attemptsIn(chunk, 'DECLINED', 'EXPIRED', 'REJECTED', 'RECALLED').filter(
    ({ state, reason, retryAtMs }) =>
      state === 'DECLINED' || (UNINFORMATIVE.includes(reason.code) && retryAtMs === undefined)
  )
  if (uninformative.length <= MAX_UNINFORMATIVE) return
  const forgotten = new Set<Attempt>(uninformative.slice(0, -MAX_UNINFORMATIVE))
  chunk.attempts = chunk.attempts.filter(attempt => !forgotten.has(attempt))
}

/** Bounds a chunk's exclusion list, since peers with fresh keys can decline it indefinitely. */
const MAX_EXCLUDED = 256

export function exclude(chunk: Chunk, worker: string): void {
  if (!chunk.excluded.includes(worker)) chunk.excluded = [...chunk.excluded, worker].slice(-MAX_EXCLUDED)
}

/** Retries of a chunk after failed transfers, per worker or untrusted host. */
const MAX_TRANSFER_RETRIES = 3
const TRANSFER_BACKOFF: Backoff = { firstMs: 5_000, maxMs: 300_000 }

/** Ends an attempt after a failed transfer. The worker is not at fault and may retry after a backoff. */
export function retryLater(turn: Turn, found: AttemptContext, to: 'EXPIRED' | 'FAILED', why: Reason): void {
  const { chunk, attempt } = found
  const before = chunk.attempts.filter(
    other =>
      (other.worker === attempt.worker || isOfHost(other, attempt.network)) &&
      'retryAtMs' in other &&
      other.retryAtMs !== undefined
  ).length
  const mayRetry = before < MAX_TRANSFER_RETRIES
  if (!mayRetry) exclude(chunk, attempt.worker)
  const retryAtMs = turn.now + backoff(TRANSFER_BACKOFF, before + 1, 0.5)
  // an outage has interrupted the transfer, and the worker still has the result
  const isOffline = isAbsent(attempt, turn.now) || turn.state.workers.get(attempt.worker)?.connected !== true
  endAttempt(turn, found, to, why, mayRetry ? { retryAtMs, lapses: to === 'EXPIRED' && isOffline } : {})
}

/** Initial quorum: the requested replica count, or 1 until the first worker is known. */
export function firstQuorum(job: Job): number {
  return fixedReplicas(job) ?? 1
}

/** A fresh copy of the chunk for the job's current app. */
export function resetChunk(job: Job, { index, input, epoch }: Chunk): Chunk {
  const app = currentAppIndex(job.record.spec)
  return { ...newChunk(index, input, firstQuorum(job)), epoch, ...(app === 0 ? {} : { app }) }
}

/** Updates a chunk's state and the job's indexes from its attempts. */
export function requeue(turn: Turn, job: Job, chunk: Chunk): void {
  turn.saveChunk(job, chunk)
  if (chunk.state === 'DECIDED' || chunk.state === 'FAILED' || chunk.state === 'VERIFIED') return
  const isActive = chunk.audit === 'trusted' || openAttempts(chunk).length > 0
  setChunkState(job, chunk, isActive ? 'ACTIVE' : 'PENDING')
  indexOpenChunk(job, chunk)
}

export function setChunkState(job: Job, chunk: Chunk, to: ChunkState): void {
  chunk.state = moveChunk(`${job.record.id}/${chunk.index}`, chunk.state, to)
}

/**
 * Falls back to a reference run for a chunk that workers fail, since untrusted workers can fake failures. Returns
 * false if the coordinator cannot run it.
 */
export function fallBackToReferenceRun(turn: Turn, job: Job, chunk: Chunk): boolean {
  if (!canRunReference(turn.state, job, chunkNumericClass(chunk))) return false
  chunk.audit = 'trusted'
  chunk.quorum = 1
  requeue(turn, job, chunk)
  return true
}

/** Fails a chunk and discards all its results. */
export function failChunk(turn: Turn, job: Job, chunk: Chunk, code: ReasonCode, message: string): void {
  if (chunk.state !== 'PENDING' && chunk.state !== 'ACTIVE') return
  for (const attempt of openAttempts(chunk))
    endAttempt(
      turn,
      { job, chunk, attempt },
      'RECALLED',
      reason('CHUNK_FAILED', `no result of the chunk counts: ${message}`)
    )
  setChunkState(job, chunk, 'FAILED')
  dropCheckpoint(turn, job, chunk)
  chunk.error = {
    code: 'NS_E_APP_FAILED',
    message: `${code}: ${message}`,
    ...failedChunkRemedy(job.record, chunk, code),
    reasonCode: code
  }
  countFailed(job, chunk)
  publishFailure(turn, job, chunk)
  turn.saveChunk(job, chunk)
}

/** Notifies a worker that its result was accepted, and of the amount owed. */
export function notifyAccepted(turn: Turn, found: AttemptContext): void {
  turn.sendWithNext(found.attempt.worker, {
    verdict: {
      attempt: idOf(found),
      accepted: true,
      amount: found.attempt.price,
      ...(billingOf(found.attempt).usesEscrow ? {} : { inSum: true })
    }
  })
}

/** Records a failure of the node itself. All of a member's jobs count as one, since an app can make any node fail. */
export function noteNodeFailure(turn: Turn, { record: { id, user } }: Job, worker: string): void {
  const where = user === turn.state.config.user ? id : `user:${user}`
  turn.saveReputation(withNodeFailure(reputationOf(turn.state, worker), where, turn.now))
}
