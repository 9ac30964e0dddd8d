import { recordOf } from '../billing/worker/accounts.ts'
import { payFor, unpaidFor } from '../market/pricing.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { reason } from '../model/reasons.ts'
import type { Usage } from '../model/task.ts'
import { refToWire } from '../protocol/codec.ts'
import type {
  Reveal,
  RevealRequest,
  Verdict,
  Attempt as WireAttempt,
  Evidence as WireEvidence
} from '../protocol/control.ts'
import { fromHex } from '../util/hex.ts'
import { merkleRoot } from '../util/merkle-tree.ts'
import { commitment, signAttestation } from '../verification/rules/commitment.ts'
import { checkEvidence, type Evidence, evidenceFromWire } from '../verification/rules/evidence.ts'
import { cancelTask, removeAttempt, storeResult } from './attempt-lifecycle.ts'
import {
  type FinishedAttempt,
  isBrief,
  isFinished,
  type LeasedTask,
  localKey,
  type StartedAttempt
} from './attempts.ts'
import { addLoss, addWaste, countEarnings, countLoss, setOwedInSum, setPaid } from '../billing/worker/credit.ts'
import { expectDraw, noteDeed, noteFault, noteRecall } from '../verification/worker/coordinator-fairness.ts'
import { giveBackWaiting, hasRoomForList } from './leases.ts'
import { runShareOf } from './owner/restrictions.ts'
import { endRun, slotsTakenBy } from './run-queue.ts'
import type { TaskResult, WorkerTurn } from './state.ts'

/** What a file takes in a list in memory, beside its path. */
const FILE_BYTES = 150

/** A task has ended, by itself or because it was cancelled. */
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
  if (attempt === undefined || (!result.ok && !isTakenBack(result))) countWastedTime(turn, task, ranMs)
  // a cancelled task gets nothing of its charge back, or recalling work would be a way to get more than a share
  const isCharged = attempt === undefined && ranMs * slotsTakenBy(turn.state, task) <= task.chargedMs
  const tookMs = isCharged ? ranMs : endRun(turn.state, task, { ranMs, waitedMs }, turn.now)
  // else tasks that end just before their content is late would keep all slots empty, for next to nothing
  turn.state.queue.charge(task.charged, ranMs + idleMs - tookMs)
  const hasRun = attempt !== undefined && (result.ok || result.usage.wallMs > 0)
  if (hasRun) turn.state.unrunLeases.get(task.charged)?.giveBack()
  if (attempt !== undefined) keepResult(turn, key, task, result, content)
  // a task can also fail after a long wait for its content
  giveBackWaiting(turn, task, result.ok ? ranMs : tookMs)
}

/** The worker keeps the result of a task and commits to it, or tells the coordinator why there is none. */
function keepResult(
  turn: WorkerTurn,
  key: string,
  attempt: StartedAttempt,
  result: TaskResult,
  content: readonly string[]
): void {
  const { attempts } = turn.state
  if (!result.ok) {
    removeAttempt(turn, key, attempt)
    rememberImage(turn, attempt.coordinator, result)
    sendFailure(turn, attempt, result)
    return
  }
  const { coordinator, id, spec, input, leasedAtMs, chunkSeed, lotHash, charged } = attempt
  const { ok: _, held: __, ...outcome } = result
  const { files, usage } = outcome
  const listBytes = files.reduce((sum, { path }) => sum + JSON.stringify(path).length + FILE_BYTES, 0)
  if (!hasRoomForList(turn, attempt, listBytes)) {
    turn.forget(content)
    removeAttempt(turn, key, attempt)
    countWastedTime(turn, attempt, usage.wallMs)
    const why = reason('BUSY', 'no memory is left for the list of its result files until others are decided and paid')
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
  attempts.set(key, finished)
  if (attempt.showAtOnce === true && isBrief(usage)) finished.isUnstored = true
  else storeResult(turn, finished)
  if (attempt.showAtOnce !== true) return sendCommit(turn, finished)
  // should this get lost, a commitment follows as for any other result
  finished.commitSentAtMs = turn.now
  finished.state = 'REVEALED'
  attempts.show(finished, turn.now)
  turn.sendWithNext(coordinator, { reveal: shown(finished, '') })
}

/**
 * A task that ran for longer than its lease pays for lowers the credit of its coordinator: else a lease for a moment
 * would have the machine for a day. Rests of the machine do not count. Processor time would say less: apps can hide it,
 * and not every container engine tells it.
 */
function countUnpaidTime(turn: WorkerTurn, task: LeasedTask, { wallMs }: Usage): void {
  const unpaid = unpaidFor(task, wallMs * runShareOf(turn.state))
  if (unpaid > 0n) addLoss(turn, task, unpaid)
}

/**
 * True where the owner ended the task. One that wrote too much, or lost its place to another, is given back too: a
 * coordinator can bring both about once its app has printed the answer.
 */
function isTakenBack({ givenBack, code }: FailedTask): boolean {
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

/** The worker does not bid for an image that it could not have from a coordinator before this time is over. */
const IMAGE_RETRY_MS = 300_000

function rememberImage({ state, now }: WorkerTurn, peer: string, { image, code, message }: FailedTask): void {
  if (image === undefined || (code !== 'IMAGE_UNAVAILABLE' && code !== 'IMAGE_REFUSED')) return
  state.failedImages.set(`${peer} ${image}`, { until: now + IMAGE_RETRY_MS, reason: reason(code, message) })
}

/** Binds this worker to a result without revealing it. From then on the result must outlast a crash. */
export function sendCommit(turn: WorkerTurn, attempt: FinishedAttempt): void {
  if (attempt.isUnstored === true) storeResult(turn, attempt)
  attempt.commitSentAtMs = turn.now
  turn.send(attempt.coordinator, {
    commit: { attempt: attempt.id, commitment: Uint8Array.from(commitmentOf(turn.state.self, attempt)) }
  })
}

function commitmentOf(self: string, { id, outcome }: FinishedAttempt): Uint8Array {
  return commitment(id, self, fromHex(outcome.value), fromHex(outcome.nonce))
}

/**
 * A result is shown no more often, as each time costs a signature. A coordinator that hears nothing gives up earlier.
 */
const MOST_SHOWN = LIMITS.resultReveals

/**
 * A result rests so long before it is shown again, milliseconds for each file in its message: requests are short, and
 * thousands of results with hundreds of files can be here. With the most files it is half the time after which a
 * coordinator asks again.
 */
const REST_MS_PER_FILE = 5

function rests({ shownAtMs = -Infinity, outcome: { files, fileList } }: FinishedAttempt, now: number): boolean {
  return fileList === undefined && Math.abs(now - shownAtMs) < files.length * REST_MS_PER_FILE
}

/** Reveals the results of a batch, if the request names the commitments that this worker made. */
export function onRevealRequest(turn: WorkerTurn, peer: string, request: RevealRequest): void {
  const { attempts, self } = turn.state
  const keys = new Set(request.attempts.map(wire => localKey(peer, wire)))
  if (keys.size < request.attempts.length)
    return turn.warn('a reveal was asked of one attempt several times at once', { coordinator: peer })
  const found = [...keys].map(key => attempts.get(key)).filter(attempt => attempt !== undefined && isFinished(attempt))
  if (found.some(({ shown = 0 }) => shown >= MOST_SHOWN))
    return turn.warn(`a result was shown ${MOST_SHOWN} times and is asked for again`, { coordinator: peer })
  if (found.length < request.attempts.length)
    turn.warn('a reveal was asked of an attempt that is not here', { coordinator: peer })
  else {
    const commitments = found.map(attempt => commitmentOf(self, attempt))
    if (Buffer.compare(merkleRoot(commitments), request.merkleRoot) !== 0) {
      turn.warn('a reveal request does not match the commitments made', { coordinator: peer })
      noteDeed(turn, peer, 'forged')
      return
    }
    expectDraw(turn, peer, request, found, commitments)
  }
  for (const attempt of found) if (!rests(attempt, turn.now)) reveal(turn, attempt)
}

function reveal(turn: WorkerTurn, attempt: FinishedAttempt): void {
  const { id, coordinator, outcome } = attempt
  const { self, signer } = turn.state
  const work = { inputHash: attempt.input.sha256, ...outcome.ran, specHash: attempt.spec.sha256 }
  const attestation = { worker: self, ...id, ...work, coordinator, resultHash: outcome.value, exitCode: 0 }
  if (attempt.state !== 'ACCEPTED') attempt.state = 'REVEALED'
  // it asks for what it knows of
  attempt.acknowledged = true
  turn.state.attempts.show(attempt, turn.now)
  turn.sendWithNext(coordinator, { reveal: shown(attempt, signAttestation(attestation, signer)) })
}

function shown({ id, outcome }: FinishedAttempt, attestation: string): Reveal {
  const { value, nonce, files, fileList, usage } = outcome
  return {
    attempt: id,
    resultHash: fromHex(value),
    nonce: fromHex(nonce),
    exitCode: 0,
    files: fileList === undefined ? files.map(file => ({ path: file.path, content: refToWire(file) })) : [],
    ...(fileList === undefined ? {} : { fileList: refToWire(fileList) }),
    usage: usageToWire(usage),
    attestation: fromHex(attestation)
  }
}

function usageToWire({ wallMs, cpuMs, peakMemoryBytes, outputBytes = 0 }: Usage) {
  return {
    wallMs: Math.round(wallMs),
    cpuMs: Math.round(cpuMs),
    peakMemoryBytes: Math.round(peakMemoryBytes),
    outputBytes
  }
}

/** The coordinator accepts or rejects a result. */
export function onVerdict(turn: WorkerTurn, peer: string, verdict: Verdict): void {
  if (verdict.attempt === undefined) return
  const key = localKey(peer, verdict.attempt)
  const attempt = turn.state.attempts.get(key)
  if (attempt === undefined) return
  const about = { coordinator: peer, ...attempt.id }
  if (!isFinished(attempt)) return turn.warn('a verdict came on a task that has no result yet', about)
  if (!verdict.accepted) {
    countEarnings(turn, peer, { rejected: 1 })
    turn.warn(`result rejected: ${verdict.reason?.text ?? ''}`, about)
    noteRejectedResult(turn, attempt, verdict)
    countLoss(turn, attempt)
    removeAttempt(turn, key, attempt)
    return
  }
  if (attempt.state === 'ACCEPTED') return
  setPaid(turn, attempt, verdict.amount)
  const { price: amount } = attempt
  countEarnings(turn, peer, { amount, accepted: 1, ranMs: attempt.outcome.usage.wallMs })
  noteDeed(turn, peer, 'accepted')
  if (verdict.inSum === true) {
    setOwedInSum(turn, peer, recordOf(turn.state, peer).owedInSum + amount)
    removeAttempt(turn, key, attempt)
    return
  }
  attempt.state = 'ACCEPTED'
  storeResult(turn, attempt)
}

/**
 * Rejections that rest on an app's result checker. Bytes can show neither that these are right nor that they are wrong,
 * so they count half: a coordinator that always gives such a reason becomes unfair a little later.
 */
const BY_RESULT_CHECKER: readonly string[] = ['RESULT_CHECKER_FAILED', 'RESULT_CHECKER_REJECTED']
const HALF = 0.5

/**
 * A rejection is fair only with evidence: another worker's signature under another result of this very chunk. Results
 * that are revoked with it come of the same reason, which counts once.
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
  if (isOfThisResult) noteDeed(turn, coordinator, 'contested')
  else noteFault(turn, attempt, 'unexplained', BY_RESULT_CHECKER.includes(why?.code ?? '') ? HALF : 1)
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

/** The receipt for an accepted result may arrive this long after the coordinator first says that it has ended. */
const RECEIPT_DUE_MS = 60_000

/**
 * The coordinator does not want an attempt any more.
 * @param code its reason; undefined when it only says that it does not know the attempt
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
