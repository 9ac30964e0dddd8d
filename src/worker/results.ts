import { Buffer } from '#buffer'
import { recordOf } from './billing/accounts.ts'
import { payFor, unpaidFor } from '../market/pricing.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { Usage } from '../model/task.ts'
import { reasonFromWire, refToWire } from '../protocol/codec.ts'
import type {
  Reveal,
  RevealRequest,
  Verdict,
  Attempt as WireAttempt,
  Evidence as WireEvidence
} from '../protocol/control.ts'
import { merkleRoot } from '../util/merkle-tree.ts'
import { commitment, signAttestation } from '../verification/commitment.ts'
import { checkEvidence, type Evidence, evidenceFromWire } from '../verification/evidence.ts'
import { cancelTask, deleteStoredCheckpoint, removeAttempt, storeResult } from './attempt-lifecycle.ts'
import {
  type FinishedAttempt,
  isBrief,
  isFinished,
  type LeasedTask,
  localKey,
  type StartedAttempt
} from './attempts.ts'
import { noteBrowserLimit } from './browser-limits.ts'
import { addLoss, addWaste, countEarnings, countLoss, setOwedInSum, setPaid } from './billing/credit.ts'
import { expectDraw, recordConduct, noteFault, noteRecall } from './verification/coordinator-fairness.ts'
import { returnWaitingLeases, fileListFits } from './leases.ts'
import { runShareOf } from './owner/restrictions.ts'
import { shareKey } from './owner/weights.ts'
import { endRun, slotsTakenBy } from './run-queue.ts'
import { drainingReason, isPreempted } from './owner/restrictions.ts'
import type { TaskResult, WorkerTurn } from './state.ts'
import { park } from './checkpoints.ts'

/** Memory per file list entry, excluding the path. */
const FILE_BYTES = 150

/** Handles a task that finished or was cancelled. */
export function onTaskDone(turn: WorkerTurn, key: string, result: TaskResult, content: readonly string[]): void {
  const { attempts, cancelled } = turn.state
  const { slotMs = 0, waitedMs = 0, idleMs = 0 } = result.held ?? {}
  const ranMs = Math.max(result.usage.wallMs, slotMs)
  const attempt = attempts.get(key)
  const task = attempt ?? cancelled.get(key)
  cancelled.delete(key)
  turn.effect({ kind: 'release', key })
  if (attempt === undefined || !result.ok) turn.forget(content)
  if (task?.state !== 'RUNNING') return
  if (attempt === undefined || (!result.ok && !isEvictedByOwner(result))) countWastedTime(turn, task, ranMs)
  // no refund for cancelled tasks, or recalls could be used to exceed the fair share
  const isCharged = attempt === undefined && ranMs * slotsTakenBy(turn.state, task) <= task.chargedMs
  const tookMs = isCharged ? ranMs : endRun(turn.state, task, { ranMs, waitedMs }, turn.now)
  // charge idle time too, or tasks that end just before their content is late could idle all slots almost for free
  turn.state.queue.charge(shareKey(turn.state, task), ranMs + idleMs - tookMs)
  const hasRun = attempt !== undefined && (result.ok || result.usage.wallMs > 0)
  if (hasRun) turn.state.unusedLeases.peek(task.charged)?.refund()
  if (attempt !== undefined) handleResult(turn, key, task, result, content)
  // a failed task may have spent its time waiting for content
  returnWaitingLeases(turn, task, result.ok ? ranMs : tookMs)
}

/** Stores a task's result and commits to it, or reports the failure. */
function handleResult(
  turn: WorkerTurn,
  key: string,
  attempt: StartedAttempt,
  result: TaskResult,
  content: readonly string[]
): void {
  const { attempts } = turn.state
  noteBrowserLimit(turn, attempt, result)
  const interruption = attempt.checkpoint === undefined ? undefined : whyInterrupted(turn, result)
  if (interruption !== undefined) {
    turn.forget(content)
    return park(turn, key, attempt, interruption)
  }
  if (isPreempted(turn.state, result.ok)) {
    turn.forget(content)
    removeAttempt(turn, key, attempt)
    const why = (result.ok ? undefined : result.givenBack) ?? drainingReason('stopping')
    return turn.send(attempt.coordinator, { decline: { attempt: attempt.id, reason: why } })
  }
  if (!result.ok) {
    removeAttempt(turn, key, attempt)
    recordImageFailure(turn, attempt.coordinator, result)
    sendFailure(turn, attempt, result)
    return
  }
  const { coordinator, id, spec, input, leasedAtMs, chunkSeed, lotHash, charged } = attempt
  const { ok: _, held: __, ...outcome } = result
  const { files, usage } = outcome
  const listBytes = files.reduce((sum, { path }) => sum + JSON.stringify(path).length + FILE_BYTES, 0)
  if (!fileListFits(turn, attempt, listBytes)) {
    turn.forget(content)
    removeAttempt(turn, key, attempt)
    countWastedTime(turn, attempt, usage.wallMs)
    const why = reason('BUSY', 'no memory is left for its result file list until other results are settled')
    return turn.send(coordinator, { decline: { attempt: id, reason: why } })
  }
  const finished: FinishedAttempt = {
    coordinator,
    id,
    spec,
    input,
    leasedAtMs,
    chunkSeed,
    lotHash,
    charged,
    ...(attempt.isExtra === true ? { isExtra: true } : {}),
    ...(attempt.member === undefined ? {} : { member: attempt.member }),
    price: payFor(attempt, usageToWire(usage).wallMs),
    state: 'COMMITTED',
    outcome,
    listBytes,
    finishedAtMs: turn.now,
    acknowledged: false
  }
  countUnpaidTime(turn, attempt, usage)
  deleteStoredCheckpoint(turn, key, attempt)
  attempts.set(key, finished)
  if (attempt.showAtOnce === true && isBrief(usage)) finished.isUnstored = true
  else storeResult(turn, finished)
  if (attempt.showAtOnce !== true) return sendCommit(turn, finished)
  // if this reveal is lost, a normal commitment follows
  finished.commitSentAtMs = turn.now
  finished.state = 'REVEALED'
  attempts.markRevealed(finished, turn.now)
  turn.sendWithNext(coordinator, { reveal: shown(finished, '') })
}

/** Why a task that could continue later has ended; undefined if it has finished or failed. */
function whyInterrupted({ state }: WorkerTurn, result: TaskResult): Reason | undefined {
  if (isPreempted(state, result.ok)) return drainingReason('stopping')
  if (result.ok) return undefined
  if (result.code === 'INPUT_UNAVAILABLE') return reason('WORKER_GONE', result.message)
  return result.code === 'CANCELLED' && result.givenBack?.code !== 'OWNER_DENIES' ? result.givenBack : undefined
}

/**
 * Charges run time beyond what the lease pays for against the coordinator's credit, or a short lease could hold the
 * machine for a day. Uses wall time without duty cycle pauses: apps can hide CPU time, and not every container engine
 * reports it.
 */
function countUnpaidTime(turn: WorkerTurn, task: LeasedTask, { wallMs }: Usage): void {
  const unpaid = unpaidFor(task, wallMs * runShareOf(turn.state))
  if (unpaid > 0n) addLoss(turn, task, unpaid)
}

/**
 * Whether the owner evicted the task. Excludes output overflow and preemption, which a coordinator can provoke after
 * its app has logged the answer.
 */
function isEvictedByOwner({ givenBack, code }: FailedTask): boolean {
  return givenBack !== undefined && givenBack.code !== 'BUSY' && code === 'CANCELLED'
}

function countWastedTime(turn: WorkerTurn, task: LeasedTask, ranMs: number): void {
  const ms = ranMs * runShareOf(turn.state)
  if (ms > 0) addWaste(turn, task, payFor(task, ms) + unpaidFor(task, ms))
}

type FailedTask = TaskResult & { readonly ok: false }

function sendFailure(turn: WorkerTurn, { coordinator, id }: LeasedTask, result: FailedTask): void {
  if (result.givenBack !== undefined) {
    turn.send(coordinator, { decline: { attempt: id, reason: result.givenBack } })
    return
  }
  const { failureClass, code, message, exitCode, stderrTail, usage } = result
  turn.send(coordinator, {
    failed: {
      attempt: id,
      failureClass,
      reason: { code, text: message },
      exitCode,
      stderrTail,
      usage: usageToWire(usage)
    }
  })
}

/** How long the worker stops bidding on an image that it failed to get from a coordinator. */
const IMAGE_RETRY_MS = 300_000

function recordImageFailure({ state, now }: WorkerTurn, peer: string, { image, code, message }: FailedTask): void {
  if (image === undefined || (code !== 'IMAGE_UNAVAILABLE' && code !== 'IMAGE_REFUSED')) return
  state.failedImages.set(`${peer} ${image}`, { until: now + IMAGE_RETRY_MS, reason: reason(code, message) })
}

/** Commits to a result without revealing it. From then on the result must survive a crash. */
export function sendCommit(turn: WorkerTurn, attempt: FinishedAttempt): void {
  if (attempt.isUnstored === true) storeResult(turn, attempt)
  attempt.commitSentAtMs = turn.now
  turn.send(attempt.coordinator, {
    commit: { attempt: attempt.id, commitment: Uint8Array.from(commitmentOf(turn.state.self, attempt)) }
  })
}

function commitmentOf(self: string, { id, outcome }: FinishedAttempt): Uint8Array {
  return commitment(id, self, Uint8Array.fromHex(outcome.value), Uint8Array.fromHex(outcome.nonce))
}

/** Each reveal costs a signature. An honest coordinator stops retrying before this limit. */
const MAX_REVEALS = LIMITS.resultReveals

/**
 * Cooldown between reveals of a result, against amplification: a short request can name thousands of results with
 * hundreds of files each. At most half the coordinator's retry interval.
 */
const REVEAL_COOLDOWN_MS_PER_FILE = 5

function isCoolingDown({ shownAtMs = -Infinity, outcome: { files, fileList } }: FinishedAttempt, now: number): boolean {
  return fileList === undefined && Math.abs(now - shownAtMs) < files.length * REVEAL_COOLDOWN_MS_PER_FILE
}

/** Reveals a batch of results if the request matches this worker's commitments. */
export function onRevealRequest(turn: WorkerTurn, peer: string, request: RevealRequest): void {
  const { attempts, self } = turn.state
  const keys = new Set(request.attempts.map(wire => localKey(peer, wire)))
  if (keys.size < request.attempts.length)
    return turn.warn('a reveal request lists an attempt more than once', { coordinator: peer })
  const found = [...keys].map(key => attempts.get(key)).filter(attempt => attempt !== undefined && isFinished(attempt))
  if (found.some(({ shown = 0 }) => shown >= MAX_REVEALS))
    return turn.warn(`a result was requested again after ${MAX_REVEALS} reveals`, { coordinator: peer })
  if (found.length < request.attempts.length)
    turn.warn('a reveal request lists an unknown attempt', { coordinator: peer })
  else {
    const commitments = found.map(attempt => commitmentOf(self, attempt))
    if (Buffer.compare(merkleRoot(commitments), request.merkleRoot) !== 0) {
      turn.warn('a reveal request does not match the commitments made', { coordinator: peer })
      recordConduct(turn, peer, 'forged')
      return
    }
    expectDraw(turn, peer, request, found, commitments)
  }
  for (const attempt of found) if (!isCoolingDown(attempt, turn.now)) reveal(turn, attempt)
}

function reveal(turn: WorkerTurn, attempt: FinishedAttempt): void {
  const { id, coordinator, outcome } = attempt
  const { self, signer } = turn.state
  const work = { inputHash: attempt.input.sha256, ...outcome.ran, specHash: attempt.spec.sha256 }
  const attestation = { worker: self, ...id, ...work, coordinator, resultHash: outcome.value, exitCode: 0 }
  if (attempt.state !== 'ACCEPTED') attempt.state = 'REVEALED'
  // the request implies that it has the commitment
  attempt.acknowledged = true
  turn.state.attempts.markRevealed(attempt, turn.now)
  turn.sendWithNext(coordinator, { reveal: shown(attempt, signAttestation(attestation, signer)) })
}

function shown({ id, outcome }: FinishedAttempt, attestation: string): Reveal {
  const { value, nonce, files, fileList, usage } = outcome
  return {
    attempt: id,
    resultHash: Uint8Array.fromHex(value),
    nonce: Uint8Array.fromHex(nonce),
    exitCode: 0,
    files: fileList === undefined ? files.map(file => ({ path: file.path, content: refToWire(file) })) : [],
    ...(fileList === undefined ? {} : { fileList: refToWire(fileList) }),
    usage: usageToWire(usage),
    attestation: Uint8Array.fromHex(attestation)
  }
}

function usageToWire({ wallMs, cpuMs, peakMemoryBytes, outputBytes = 0, setupMs, after }: Usage) {
  return {
    wallMs: Math.round(wallMs),
    cpuMs: Math.round(cpuMs),
    peakMemoryBytes: Math.round(peakMemoryBytes),
    outputBytes,
    ...(setupMs === undefined ? {} : { setupMs: Math.round(setupMs) }),
    ...(after === undefined ? {} : { history: { chunks: [...after] } })
  }
}

/** Handles the coordinator's acceptance or rejection of a result. */
export function onVerdict(turn: WorkerTurn, peer: string, verdict: Verdict): void {
  if (verdict.attempt === undefined) return
  const key = localKey(peer, verdict.attempt)
  const attempt = turn.state.attempts.get(key)
  if (attempt === undefined) return
  const about = { coordinator: peer, ...attempt.id }
  if (!isFinished(attempt)) return turn.warn('received a verdict for a task that has no result yet', about)
  if (!verdict.accepted) {
    countEarnings(turn, peer, { rejected: 1 })
    const view = turn.state.coordinators.get(peer)
    // a revocation only follows from the rejection before it
    if (view !== undefined && verdict.reason?.code !== 'REVOKED')
      view.lastRejection = { at: turn.now, reason: reasonFromWire(verdict.reason) }
    turn.warn(`result rejected: ${verdict.reason?.text ?? ''}`, about)
    turn.effect({ kind: 'doubt-cache', coordinator: peer })
    noteRejectedResult(turn, attempt, verdict)
    countLoss(turn, attempt)
    removeAttempt(turn, key, attempt)
    return
  }
  if (attempt.state === 'ACCEPTED') return
  setPaid(turn, attempt, verdict.amount)
  const { price: amount } = attempt
  countEarnings(turn, peer, { amount, accepted: 1, ranMs: attempt.outcome.usage.wallMs })
  recordConduct(turn, peer, 'accepted')
  if (verdict.inSum === true) {
    setOwedInSum(turn, peer, recordOf(turn.state, peer).owedInSum + amount)
    removeAttempt(turn, key, attempt)
    return
  }
  attempt.state = 'ACCEPTED'
  storeResult(turn, attempt)
}

/**
 * Rejections by a result checker cannot be verified from the bytes, so they count half. A coordinator that always
 * cites one is still judged unfair, only later.
 */
const BY_RESULT_CHECKER: readonly string[] = ['RESULT_CHECKER_FAILED', 'RESULT_CHECKER_REJECTED']
const CHECKER_REJECTION_WEIGHT = 0.5

/**
 * A rejection is fair only with evidence: another worker's signed, different result for the same chunk. Revocations
 * share the original rejection's cause and are not counted again.
 */
function noteRejectedResult(
  turn: WorkerTurn,
  attempt: FinishedAttempt,
  { evidence: shown, reason: why }: Verdict
): void {
  const { coordinator, id, outcome } = attempt
  if (why?.code === 'REVOKED') return
  const evidence = shown === undefined ? undefined : evidenceAgainstMe(turn, coordinator, shown)
  const isOfThisResult =
    evidence !== undefined &&
    evidence.jobId === id.jobId &&
    evidence.chunk === id.chunk &&
    evidence.accused.epoch === id.epoch &&
    evidence.accused.resultHash === outcome.value
  if (isOfThisResult) recordConduct(turn, coordinator, 'contested')
  else
    noteFault(turn, attempt, 'unexplained', BY_RESULT_CHECKER.includes(why?.code ?? '') ? CHECKER_REJECTION_WEIGHT : 1)
}

function evidenceAgainstMe(turn: WorkerTurn, coordinator: string, wire: WireEvidence): Evidence | undefined {
  const evidence = evidenceFromWire(wire)
  if (evidence === undefined || evidence.accused.worker !== turn.state.self || evidence.coordinator !== coordinator)
    return undefined
  try {
    checkEvidence(evidence, turn.state.signer)
    return evidence
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    turn.warn(error.message, { coordinator })
    return undefined
  }
}

/** Grace period for an accepted result's receipt, from when the coordinator first reports the attempt as closed. */
const RECEIPT_DUE_MS = 60_000

/**
 * Handles a recalled attempt.
 * @param code the reason; undefined if the coordinator just does not know the attempt
 */
export function onRecall(turn: WorkerTurn, peer: string, wire: WireAttempt | undefined, code?: string): void {
  if (wire === undefined) return
  const key = localKey(peer, wire)
  const attempt = turn.state.attempts.get(key)
  if (attempt === undefined) return
  if (attempt.state === 'ACCEPTED' && (code === undefined || code === 'STALE_EPOCH')) {
    attempt.closedAtMs ??= turn.now
    if (turn.now - attempt.closedAtMs < RECEIPT_DUE_MS) return
  }
  cancelTask(turn, key, attempt)
  noteRecall(turn, attempt, code)
  countLoss(turn, attempt)
  removeAttempt(turn, key, attempt)
}
