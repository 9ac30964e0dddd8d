import { reason } from '../../model/reasons.ts'
import type { Commit } from '../../protocol/control.ts'
import { fromHex, hex } from '../../util/hex.ts'
import { merkleRoot } from '../../util/merkle-tree.ts'
import { type Attempt, attemptsIn, commitAttempt, type CommittedAttempt, hostOf } from '../../coordinator/attempt.ts'
import { endUnneeded, findAttempt, freePlace, requeue, tellAccepted } from '../../coordinator/scheduling/attempts.ts'
import { comparesBytes } from '../comparability.ts'
import { isAdaptive } from '../policy.ts'
import { reputationLevelOf } from '../trust.ts'
import { type Chunk, type Found, idOf, isStored, type Job } from '../../coordinator/job-state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { addToOpenBatch, leaveOpenBatch } from './audits.ts'

/** What a worker says so soon after a request it may have said before it, as while the coordinator slept. */
const ON_THE_WAY_MS = 1000

/** A worker is done and bound to its result, which it shows once it is asked. */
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
    if (chunk.state === 'VERIFIED' && !comparesBytes(job)) {
      // the result checker is not called again: better to say so now, without an acknowledgement, than later
      endUnneeded(turn, found)
      return
    }
    noteCommit(turn, found, hex(commit.commitment))
    turn.saveChunk(job, chunk)
  } else if (
    attempt.state === 'COMMITTED' &&
    attempt.reveal.askedAt !== undefined &&
    turn.now - attempt.reveal.askedAt > ON_THE_WAY_MS &&
    attempt.reveal.isComing !== true
  ) {
    // a worker that says again that it is done has not heard the request
    askForReveal(turn, { job, chunk, attempt })
  }
  turn.send(worker, { commitAck: { attempt: idOf(found) } })
  // it did not hear the verdict
  if (attempt.state === 'VERIFIED' && isStored(chunk)) tellAccepted(turn, found)
  askForReveals(turn, job, chunk)
}

/** The worker is done with an attempt, and free for another. */
export function noteCommit(turn: Turn, found: Found, hash: string): CommittedAttempt {
  const { job, attempt } = found
  job.expiries.delete(attempt.worker)
  const slotFreeAt = noteSlotFree(turn, attempt.worker)
  const committed = commitAttempt(attempt, idOf(found), {
    hash,
    at: turn.now,
    ...(slotFreeAt === undefined ? {} : { slotFreeAt })
  })
  freePlace(turn, found)
  job.deliveredAt.set(hostOf(attempt), turn.now)
  return committed
}

/** The slot this ran in was free since as many commits ago as there are slots. */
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
 * Asks for the results of a chunk once enough workers have committed that they can be compared: until then none has
 * shown a result that another could copy.
 */
export function askForReveals(turn: Turn, job: Job, chunk: Chunk): void {
  const bound = attemptsIn(chunk, 'COMMITTED', 'REVEALED')
  const [first] = bound
  if (bound.length === 1 && first !== undefined && waitsForBatch(job, chunk, first)) {
    keepForBatch(turn, { job, chunk, attempt: first })
    return
  }
  const areEnough = bound.some(attempt => attempt.trusted) || chunk.disputed || bound.length >= chunk.quorum
  if (!areEnough) return
  for (const attempt of bound) {
    if (attempt.state !== 'COMMITTED' || attempt.reveal.askedAt !== undefined) continue
    leaveOpenBatch({ job, chunk, attempt })
    askForReveal(turn, { job, chunk, attempt })
  }
}

/** True for the only result of a chunk that no other run is meant to check. */
function waitsForBatch(job: Job, chunk: Chunk, attempt: Attempt): boolean {
  return (
    isAdaptive(job) &&
    !attempt.trusted &&
    !chunk.disputed &&
    chunk.quorum === 1 &&
    attempt.state === 'COMMITTED' &&
    attempt.commitment.batch === undefined &&
    attempt.reveal.askedAt === undefined
  )
}

/** The result is audited with others of its worker. If the worker was struck since its lease, another run checks it. */
function keepForBatch(turn: Turn, found: Found): void {
  const { job, chunk, attempt } = found
  if (reputationLevelOf(turn.state, job, attempt.worker, turn.now) === 'established') {
    addToOpenBatch(turn, found)
    return
  }
  chunk.quorum = 2
  requeue(turn, job, chunk)
}

/** Asks for one result, for the first time or once more. */
export function askForReveal(turn: Turn, found: Found<CommittedAttempt>): void {
  const { worker, commitment, reveal } = found.attempt
  reveal.since ??= reveal.askedAt ?? turn.now
  reveal.askedAt = turn.now
  turn.askReveal(worker, commitment.batch?.id ?? '', { commitment: commitment.hash, ...idOf(found) })
}

/** Most results asked for in one message. */
const MOST_REVEALS = 1024

/** Sends the reveal requests of this turn, one per worker and batch, bound to its commitments by their Merkle root. */
export function sendRevealRequests(turn: Turn): void {
  for (const { worker, drawFollows, items: all } of turn.reveals.values()) {
    for (let from = 0; from < all.length; from += MOST_REVEALS) {
      const items = all.slice(from, from + MOST_REVEALS)
      turn.send(worker, {
        revealRequest: {
          merkleRoot: Uint8Array.from(merkleRoot(items.map(item => fromHex(item.commitment)))),
          attempts: items.map(({ jobId, chunk, epoch }) => ({ jobId, chunk, epoch })),
          drawFollows
        }
      })
    }
  }
  turn.reveals.clear()
}
