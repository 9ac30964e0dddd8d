import { updateRoundTrip } from '../../../market/estimate.ts'
import { fileListProblem, resultHash } from '../../../model/files.ts'
import { comparePaths } from '../../../model/paths.ts'
import { reason } from '../../../model/reasons.ts'
import type { AttemptId } from '../../../model/task.ts'
import { usageFromWire } from '../../../protocol/codec.ts'
import type { Reveal } from '../../../protocol/control.ts'
import { attestationIsValid, opensCommitment } from '../../../verification/commitment.ts'
import {
  attemptsIn,
  closeAdoption,
  type CommittedAttempt,
  firstResults,
  demoteChecks,
  hostOf,
  revealAttempt,
  revealedAttempts
} from '../../attempt.ts'
import { findAttempt, retryLater } from '../../scheduling/attempts.ts'
import { calibrate } from '../../scheduling/estimates.ts'
import { appLimits, attestationOf } from '../../scheduling/task.ts'
import { chunksAt, type AttemptContext, idOf, type Job } from '../../job-state.ts'
import type { Turn } from '../../turn.ts'
import { reviewChunk } from './apply.ts'
import { drawTrustedResult } from './trusted-audits.ts'
import { awaitsReveals } from './decide.ts'
import { askForReveal, noteCommit, recallIfUnwanted } from './reveal-requests.ts'
import { rejectAndStrike } from './strikes.ts'
import { mayRevealDirectly, skipsCommitment } from '../attempt-policy.ts'
import { setupMsOf } from '../../billing/setup-pay.ts'
import { isAbsent } from '../../scheduling/absence.ts'

/** Validates a reveal against its commitment, then reviews the chunk. */
export function onReveal(turn: Turn, worker: string, reveal: Reveal): void {
  const found = findCommitted(turn, worker, reveal.attempt) ?? commitImplicitly(turn, worker, reveal.attempt)
  if (found?.attempt.reveal.askedAt === undefined) return
  const { job, chunk, attempt } = found
  const files = reveal.files.map(file => ({
    path: file.path,
    size: file.content?.size ?? 0,
    sha256: (file.content?.sha256 ?? new Uint8Array()).toHex()
  }))
  // the hash ignores order, so a worker-chosen order must not reach the assembler
  files.sort((a, b) => comparePaths(a.path, b.path))
  const value = resultHash({ exitCode: reveal.exitCode, files })
  const problem = fileListProblem(files, appLimits(job.record.spec))
  const fault = problem === undefined ? revealProblem(turn, found, reveal, value) : `its result ${problem}`
  if (fault !== undefined) {
    rejectAndStrike(turn, found, 'BAD_REVEAL', fault)
    return
  }
  if (reveal.usage !== undefined) attempt.usage = usageFromWire(reveal.usage)
  // redraw: an attacker could learn whether an accomplice was drawn, and reveal a forgery only then
  if (revealedAttempts(chunk).length === 0) job.live.drawnVerifiers.delete(chunk.index)
  // it could also collect checks with a decoy result that it later withdraws
  if (attempt.isCheck !== true && !firstResults(chunk).some(({ result }) => result.value === value)) demoteChecks(chunk)
  revealAttempt(attempt, idOf(found), { value, files, attestation: reveal.attestation.toHex() })
  closeAdoption(chunk)
  drawTrustedResult(turn, found)
  turn.saveChunk(job, chunk)
  measure(turn, found, reveal.usage?.wallMs ?? 0)
  reviewChunk(turn, job, chunk)
}

/** Accepts a trusted worker's reveal without a prior commitment. */
function commitImplicitly(
  turn: Turn,
  worker: string,
  id: AttemptId | undefined
): AttemptContext<CommittedAttempt> | undefined {
  const found = findAttempt(turn.state, worker, id)
  if (found === undefined || !mayRevealDirectly(found.attempt)) return undefined
  if (recallIfUnwanted(turn, found)) return undefined
  const attempt = noteCommit(turn, found, '')
  attempt.reveal = { askedAt: turn.now, lost: 0 }
  return { ...found, attempt }
}

function findCommitted(
  turn: Turn,
  worker: string,
  id: AttemptId | undefined
): AttemptContext<CommittedAttempt> | undefined {
  const found = findAttempt(turn.state, worker, id)
  return found?.attempt.state === 'COMMITTED' ? { ...found, attempt: found.attempt } : undefined
}

function revealProblem(
  { state }: Turn,
  found: AttemptContext<CommittedAttempt>,
  reveal: Reveal,
  value: string
): string | undefined {
  const { exitCode, resultHash: shown, nonce, attestation } = reveal
  const { commitment, worker } = found.attempt
  if (exitCode !== 0) return `it revealed the result of a run that ended with code ${exitCode}`
  const matchesHash = value === shown.toHex()
  if (commitment.hash === '') return matchesHash ? undefined : 'its files are not those of the result it named'
  if (!matchesHash || !opensCommitment(Uint8Array.fromHex(commitment.hash), idOf(found), worker, shown, nonce))
    return 'what it revealed is not what it had committed to'
  // immediate reveals are unsigned, and may arrive after a commitment that was sent as a fallback
  if (skipsCommitment(found.attempt)) return undefined
  return attestationIsValid(attestationOf(state.self, found, { value, exitCode }), attestation.toHex(), state.signer)
    ? undefined
    : 'it did not sign for what it was given to run and what it revealed'
}

/**
 * Updates timing statistics. The coordinator measures lease to commit; the reported run time only separates out the
 * overhead.
 */
function measure(turn: Turn, { job, attempt }: AttemptContext<CommittedAttempt>, reportedMs: number): void {
  const { leasedAt, ahead, commitment } = attempt
  // a set-up says nothing about the next chunks
  const setupMs = setupMsOf(attempt, Math.min(commitment.at - leasedAt, reportedMs))
  const took = commitment.at - leasedAt - setupMs
  const ranMs = Math.min(took, reportedMs - setupMs)
  const totalMs = ranMs + (attempt.resumedMs ?? 0)
  job.durations.add(totalMs, hostOf(attempt))
  job.live.hostMs.set(hostOf(attempt), totalMs)
  if (attempt.resumedMs === undefined) calibrate(turn, job, attempt, took, ranMs)
  const worker = turn.state.workers.get(attempt.worker)
  if (worker === undefined) return
  const queued = ranMs * ahead
  const overhead = Math.max(0, Math.min(took - ranMs - queued, 1000))
  worker.overheadMs = worker.overheadMs * 0.9 + overhead * 0.1
  const { slotFreeAt, at: committedAt } = commitment
  if (slotFreeAt !== undefined)
    worker.roundTripMs = updateRoundTrip(worker.roundTripMs, {
      leasedAt,
      slotFreeAt,
      committedAt,
      ranMs: ranMs + setupMs
    })
}

/** A reveal is not overdue while its content is being transferred. */
export function onRevealComing(turn: Turn, worker: string, id: AttemptId): void {
  const found = findCommitted(turn, worker, id)
  if (found !== undefined) found.attempt.reveal.isComing = true
}

/** Failed transfers of a reveal before its attempt expires. */
const MAX_LOST_REVEALS = 3

/** The content of a result did not come. It is asked for again a few times; then its files count as unavailable. */
export function onRevealLost(turn: Turn, worker: string, id: AttemptId): void {
  const found = findCommitted(turn, worker, id)
  if (found === undefined) return
  const lost = found.attempt.reveal.lost + 1
  if (lost >= MAX_LOST_REVEALS) {
    const text = `the list of its result files could not be fetched ${MAX_LOST_REVEALS} times`
    retryLater(turn, found, 'EXPIRED', reason('RESULT_UNAVAILABLE', text))
    return
  }
  // the worker did respond, so restart its timeout
  found.attempt.reveal = { lost }
  askForReveal(turn, found)
}

const REVEAL_RETRY_MS = 10_000
/** Total reveal timeout. Repeated commits and reconnects trigger new requests, but do not extend it. */
const REVEAL_TIMEOUT_MS = 60_000

/**
 * Retries overdue reveal requests, then expires them. No strike: a man in the middle can drop requests while passing
 * heartbeats.
 */
export function retryOverdueReveals(turn: Turn, job: Job): void {
  for (const chunk of chunksAt(job, job.active)) {
    for (const attempt of attemptsIn(chunk, 'COMMITTED')) {
      const found = { job, chunk, attempt }
      const { askedAt, isComing, since = askedAt } = attempt.reveal
      if (askedAt === undefined || since === undefined || isComing === true) continue
      if (turn.state.workers.get(attempt.worker)?.connected !== true) continue
      if (turn.now - since >= REVEAL_TIMEOUT_MS && !isAbsent(attempt, turn.now)) {
        const text = `it did not reveal its result within ${REVEAL_TIMEOUT_MS / 1000} s`
        retryLater(turn, found, 'EXPIRED', reason('RESULT_UNAVAILABLE', text))
      } else if (turn.now - askedAt >= REVEAL_RETRY_MS) askForReveal(turn, found)
    }
    // an awaited attempt may have ended without a result, or its worker been banned
    if (chunk.disputed || awaitsReveals(turn.state, job, chunk)) reviewChunk(turn, job, chunk)
  }
}
