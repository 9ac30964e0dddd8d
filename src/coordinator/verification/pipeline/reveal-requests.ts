import { reason } from '../../../model/reasons.ts'
import type { Commit } from '../../../protocol/control.ts'
import { merkleRoot } from '../../../util/merkle-tree.ts'
import {
  type Attempt,
  attemptsIn,
  commitAttempt,
  type CommittedAttempt,
  demoteChecks,
  hostOf,
  openAttempts
} from '../../attempt.ts'
import { recallSuperseded, findAttempt, releaseAttemptSlot, notifyAccepted } from '../../scheduling/attempts.ts'
import { comparesBytes } from '../comparability.ts'
import { isAdaptive, samplesResults } from '../policy.ts'
import { reputationLevelOf } from '../trust.ts'
import { type Chunk, type AttemptContext, chunksAt, idOf, isStored, type Job } from '../../job-state.ts'
import type { Turn } from '../../turn.ts'
import { addToOpenBatch, leaveOpenBatch } from './audits.ts'
import { attemptPolicy, isAuthoritative } from '../attempt-policy.ts'
import { noteRunnable } from './exclusions.ts'
import { tallyOf } from '../tallies.ts'
import { forgetDraws } from '../collusion/check-draws.ts'
import { isCollectedAtOnce } from './handover.ts'

/** A message this soon after a request may have crossed it, as when the coordinator was suspended. */
const IN_FLIGHT_MS = 1000

export function onCommit(turn: Turn, worker: string, commit: Commit): void {
  const found = findAttempt(turn.state, worker, commit.attempt)
  if (found === undefined) {
    if (commit.attempt !== undefined) {
      const why = reason('STALE_EPOCH', 'this attempt is no longer wanted')
      turn.send(worker, { recall: { attempt: commit.attempt, reason: why } })
    }
    return
  }
  const { job, chunk, attempt } = found
  if (attempt.state === 'LEASED' || attempt.state === 'RUNNING') {
    if (recallIfUnwanted(turn, found)) return
    noteCommit(turn, found, commit.commitment.toHex())
    turn.saveChunk(job, chunk)
  } else if (
    attempt.state === 'COMMITTED' &&
    attempt.reveal.askedAt !== undefined &&
    turn.now - attempt.reveal.askedAt > IN_FLIGHT_MS &&
    attempt.reveal.isComing !== true
  ) {
    // a repeated commit means that the reveal request was lost
    askForReveal(turn, { job, chunk, attempt })
  }
  turn.send(worker, { commitAck: { attempt: idOf(found) } })
  // the verdict was lost
  if (attempt.state === 'VERIFIED' && isStored(chunk)) notifyAccepted(turn, found)
  askForReveals(turn, job, chunk)
}

/** Recalls an attempt whose result comes after the decision, and could not be compared with it. */
export function recallIfUnwanted(turn: Turn, found: AttemptContext): boolean {
  const isUnwanted = found.chunk.state === 'VERIFIED' && !comparesBytes(found.job)
  if (isUnwanted) recallSuperseded(turn, found)
  return isUnwanted
}

/** Records the commitment and frees the worker's slot. */
export function noteCommit(turn: Turn, found: AttemptContext, hash: string): CommittedAttempt {
  const { job, attempt } = found
  job.live.expiries.delete(attempt.worker)
  const slotFreeAt = noteSlotFree(turn, attempt.worker)
  const committed = commitAttempt(attempt, idOf(found), {
    hash,
    at: turn.now,
    ...(slotFreeAt === undefined ? {} : { slotFreeAt })
  })
  releaseAttemptSlot(turn, found)
  tallyOf(job, attempt.worker).results++
  job.live.hasResult = true
  // its batch may take long to be accepted, and a machine that fails does so quickly
  if (isAdaptive(job) && attempt.ofNewcomer !== true) noteRunnable(turn, job, found.chunk)
  job.live.deliveredAt.set(hostOf(attempt), turn.now)
  return committed
}

/** Estimates when this run's slot became free: N commits ago, for N slots. */
function noteSlotFree(turn: Turn, peer: string): number | undefined {
  const worker = turn.state.workers.get(peer)
  if (worker === undefined) return undefined
  const { commits } = worker
  const slots = Math.max(1, worker.offer?.slotsTotal ?? 1)
  const freeAt = commits[commits.length - slots] ?? 0
  commits.push(turn.now)
  if (commits.length > slots) commits.splice(0, commits.length - slots)
  return freeAt
}

/**
 * Requests reveals once enough workers have committed. Some results cannot wait for that; see handover.ts.
 */
export function askForReveals(turn: Turn, job: Job, chunk: Chunk): void {
  const bound = attemptsIn(chunk, 'COMMITTED', 'REVEALED')
  const batched = bound.find(attempt => joinsBatch(turn, { job, chunk, attempt }))
  const isReady = openAttempts(chunk).every(other => other === batched || other.state === 'REVEALED')
  if (batched !== undefined && (isReady || chunk.quorum === 1)) keepForBatch(turn, { job, chunk, attempt: batched })
  const areEnough = bound.some(isAuthoritative) || chunk.disputed || bound.length >= chunk.quorum
  for (const attempt of bound) {
    if (attempt === batched || attempt.state !== 'COMMITTED' || attempt.reveal.askedAt !== undefined) continue
    if (!areEnough && !isCollectedAtOnce(turn.state, attempt)) continue
    leaveOpenBatch({ job, chunk, attempt })
    askForReveal(turn, { job, chunk, attempt })
  }
}

/** Requests the results that a leaving worker has only committed to. */
export function collectResultsOf(turn: Turn, worker: string): void {
  for (const job of turn.state.unfinishedJobs)
    for (const chunk of chunksAt(job, job.active))
      if (attemptsIn(chunk, 'COMMITTED').some(attempt => attempt.worker === worker)) askForReveals(turn, job, chunk)
}

/** A check waits for the newcomers' results before it joins its batch. One of those runs may have ended without any. */
export function reviewHeldCommitments(turn: Turn, job: Job, chunk: Chunk): void {
  if (chunk.state !== 'ACTIVE' || chunk.quorum === 1) return
  const isHeld = ({ worker, epoch, reveal }: CommittedAttempt): boolean =>
    reveal.askedAt === undefined && job.live.openBatches.get(worker)?.members.get(chunk.index) !== epoch
  if (attemptsIn(chunk, 'COMMITTED').some(isHeld)) askForReveals(turn, job, chunk)
}

/** True for an established worker's result that no other run is meant to check. */
function joinsBatch(turn: Turn, { job, chunk, attempt }: AttemptContext): boolean {
  const mayJoin =
    samplesResults(job) &&
    attemptPolicy(attempt).audit === 'batch' &&
    !chunk.disputed &&
    attempt.state === 'COMMITTED' &&
    attempt.commitment.batch === undefined &&
    attempt.reveal.askedAt === undefined
  if (!mayJoin || reputationLevelOf(turn.state, job, attempt.worker, turn.now) !== 'established') return false
  if (chunk.quorum === 1) return attemptsIn(chunk, 'COMMITTED', 'REVEALED').length === 1
  return isAdaptive(job) && checksNewcomersOnly(chunk, attempt)
}

/**
 * An established worker's check of newcomers joins its batch like a result of its own. If it backs an accomplice's
 * forgery, it risks an audit as it would alone. So no third run is needed.
 */
function checksNewcomersOnly(chunk: Chunk, check: Attempt): boolean {
  if (check.ofNewcomer === true || chunk.audit !== undefined || chunk.unable !== undefined) return false
  const others = openAttempts(chunk).filter(other => other !== check)
  return (
    chunk.quorum <= others.length + 1 &&
    others.every(
      ({ ofNewcomer, epoch, commitment }) => ofNewcomer === true && epoch < check.epoch && !commitment?.batch
    )
  )
}

/** The chunk starts anew as this worker's: only an audit counts as a check of it. */
function keepForBatch(turn: Turn, found: AttemptContext): void {
  const { job, chunk } = found
  addToOpenBatch(found)
  if (!chunk.attempts.some(({ isCheck }) => isCheck === true)) return
  demoteChecks(chunk)
  forgetDraws(chunk)
  turn.saveChunk(job, chunk)
}

export function askForReveal(turn: Turn, found: AttemptContext<CommittedAttempt>): void {
  const { worker, commitment, reveal } = found.attempt
  reveal.since ??= reveal.askedAt ?? turn.now
  reveal.askedAt = turn.now
  turn.askReveal(worker, commitment.batch?.id ?? '', { commitment: commitment.hash, ...idOf(found) })
}

const MAX_REVEALS_PER_REQUEST = 1024

/** Sends the reveal requests of this turn, one per worker and batch, bound to its commitments by their Merkle root. */
export function sendRevealRequests(turn: Turn): void {
  for (const { worker, drawFollows, items: all } of turn.reveals.values()) {
    for (let from = 0; from < all.length; from += MAX_REVEALS_PER_REQUEST) {
      const items = all.slice(from, from + MAX_REVEALS_PER_REQUEST)
      turn.send(worker, {
        revealRequest: {
          merkleRoot: Uint8Array.from(merkleRoot(items.map(item => Uint8Array.fromHex(item.commitment)))),
          attempts: items.map(({ jobId, chunk, epoch }) => ({ jobId, chunk, epoch })),
          drawFollows
        }
      })
    }
  }
  turn.reveals.clear()
}
