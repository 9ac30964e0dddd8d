import { reason, type Reason } from '../../../model/reasons.ts'
import { attemptIsLive, jobEnded } from '../../../model/states.ts'
import { UNVERIFIABLE } from '../admission.ts'
import { isAdaptive } from '../policy.ts'
import {
  agreedFiles,
  attemptsIn,
  holdersOf,
  isLongRun,
  transitionAttempt,
  isOfHost,
  isReferenceRun,
  type RevealedAttempt,
  undelivered
} from '../../attempt.ts'
import type { ResultsChecked, ResultsStored } from '../../events.ts'
import { queuePayment, oweWorker, setPay } from '../../billing/settlement.ts'
import {
  endAttempt,
  recallSuperseded,
  requeue,
  retryLater,
  fallBackToReferenceRun,
  setChunkState
} from '../../scheduling/attempts.ts'
import { comparesBytes } from '../comparability.ts'
import { type Chunk, chunksAt, type AttemptContext, idOf, type Job } from '../../job-state.ts'
import { type CoordinatorState, RECONNECT_GRACE_MS } from '../../state.ts'
import { publishResult } from '../../result-feed.ts'
import type { Turn } from '../../turn.ts'
import { lostToExactMajority } from './result-groups.ts'
import { auditWholeBatch, closeBatches, leaveOpenBatch, noteBatchMoved, passedBatches } from './audits.ts'
import { askForFiles, noteFilesHere, owesFiles } from './awaited-files.ts'
import { hasResultChecker } from './checker-verdicts.ts'
import { decideAuditedResult, decideChunk, decideLateResults, workersOftenDiffer, type Plan } from './decide.ts'
import { markNondeterministic } from './nondeterminism.ts'
import { askForReveal, askForReveals } from './reveal-requests.ts'
import { undoDecision } from './unpaid-results.ts'
import {
  goCold,
  judgeRevokedResults,
  judgeWithdrawnResults,
  noteBlamedState,
  noteDoubtedWarmResult,
  runCold,
  withdrawWarmResults
} from './leftover-state.ts'
import { isWarmApp } from '../../../model/block.ts'
import { isWarmRun } from '../warm-runs.ts'
import { demoteWorker, giveUpChunk, rejectByChecker, rejectWrongResult } from './strikes.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { dropCheckpoint } from '../../checkpoints.ts'
import { compareContentExactly, ignoreStderr } from '../comparison.ts'
import { distrustOwnMachine } from '../distrust.ts'
import { isDistrusted } from '../trust.ts'
import { isOwnMachineWrong } from './blame.ts'
import { doubtPaidResults } from './paid-results.ts'
import { countCoverage } from './coverage.ts'
import { noteCheckedFiles } from './unchecked.ts'
import { creditWorker } from './passes.ts'
import { noteRunnable } from './exclusions.ts'
import { ignoresFiles } from '../../../model/job-comparison.ts'
import { countStored, dequeue, setByVolunteers, setLate, setRisk } from '../../job-counts.ts'

type PlanOf<K extends Plan['kind']> = Extract<Plan, { kind: K }>

const REPEATED = reason('SUPERSEDED', 'it repeated a reference run, whose result stands')

/** Decides on a chunk whose results have changed, and carries the decision out. */
export function reviewChunk(turn: Turn, job: Job, chunk: Chunk): void {
  let continues = true
  while (continues) continues = applyPlan(turn, job, chunk, decideChunk(turn.state, job, chunk, turn.now))
}

/** @returns whether to re-evaluate the chunk immediately */
function applyPlan(turn: Turn, job: Job, chunk: Chunk, plan: Plan): boolean {
  if (plan.kind === 'wait' && plan.for === 'results') return false
  if (plan.kind === 'check-results') {
    if (!job.live.resultChecksDue.has(chunk.index)) job.live.resultChecksDue.set(chunk.index, turn.now)
    return false
  }
  // no result check is pending
  job.live.resultChecksDue.delete(chunk.index)
  switch (plan.kind) {
    case 'wait':
      return false
    case 'note-equal':
      for (const [{ result }, value] of plan.results) {
        if (value === undefined) delete result.sameAs
        else result.sameAs = value
      }
      return true
    case 'compare-content':
      compareContentExactly(turn, job)
      return true
    case 'ignore-stderr':
      ignoreStderr(turn, job)
      return true
    case 'ask-for-reveals':
      askForReveals(turn, job, chunk)
      return false
    case 'wait-for-batch':
      noteBatchMoved(job, plan.attempt, false)
      return false
    case 'recall':
      for (const attempt of plan.attempts) recallSuperseded(turn, { job, chunk, attempt })
      return true
    case 'run-again':
      chunk.quorum++
      requeue(turn, job, chunk)
      return false
    case 'run-reference':
      chunk.audit = 'trusted'
      requeue(turn, job, chunk)
      return false
    case 'end-repeat':
      endRepeat(turn, job, chunk, plan)
      return true
    case 'withdraw':
      withdrawWarmResults(turn, job, chunk, plan.attempts)
      return true
    case 'run-cold':
      runCold(turn, job, chunk, plan)
      return plan.isHere
    case 'go-cold':
      goCold(turn, job, chunk, plan.isProved)
      return true
    case 'reject':
      for (const attempt of plan.attempts) rejectByChecker(turn, { job, chunk, attempt })
      for (const attempt of plan.attempts.filter(isWarmRun)) noteBlamedState(turn, { job, chunk, attempt })
      return true
    case 'accept':
      acceptValue(turn, job, chunk, plan)
      return false
    case 'accept-late':
      acceptLateResults(turn, job, chunk, plan)
      return false
    case 'dispute':
      chunk.disputed = true
      noteDispute(turn, job, chunk, 'results differ')
      return true
    case 'reopen':
      reopen(turn, job, chunk)
      return true
    case 'compare-again':
      undoDecision(turn, job, chunk)
      job.live.resultChecksDue.set(chunk.index, turn.now)
      return false
    case 'fail':
      if (plan.code === 'RESULT_CHECKER_FAILED') job.live.checkerFailures = (job.live.checkerFailures ?? 0) + 1
      giveUpChunk(turn, job, chunk, plan.code, plan.text)
      return false
  }
}

function endRepeat(turn: Turn, job: Job, chunk: Chunk, { repeat, differs }: PlanOf<'end-repeat'>): void {
  const isErratic = differs && repeat.replays === undefined
  if (isErratic) markNondeterministic(turn, job, chunk)
  endAttempt(turn, { job, chunk, attempt: repeat }, 'RECALLED', isErratic ? UNVERIFIABLE : REPEATED)
  if (differs && !isErratic) goCold(turn, job, chunk, true)
}

/** Accepts a value. Its files are fetched before any payment is owed. */
function acceptValue(turn: Turn, job: Job, chunk: Chunk, plan: PlanOf<'accept'>): void {
  noteComparison(turn, job, plan)
  for (const { attempt, fault } of plan.wrong) rejectWrongResult(turn, { job, chunk, attempt }, plan.value, fault)
  noteWrongResults(turn, job, chunk, plan.wrong, plan.value)
  if (chunk.runsCold === true) judgeWithdrawnResults(turn, job, chunk, plan.value)
  judgeRevokedResults(turn, job, chunk, plan.value)
  chunk.value = plan.value
  chunk.risk = plan.risk
  setChunkState(job, chunk, 'VERIFIED')
  for (const attempt of attemptsIn(chunk, 'REVEALED')) verify({ job, chunk, attempt }, chunk.audit !== undefined)
  dequeue(job, chunk)
  turn.saveChunk(job, chunk)
  fetchResult(turn, job, chunk)
}

/** What rejected results mean for the job's other chunks. */
function noteWrongResults(turn: Turn, job: Job, chunk: Chunk, wrong: PlanOf<'accept'>['wrong'], value: string): void {
  for (const { attempt, fault } of wrong) {
    if (fault === 'leftover-state') noteBlamedState(turn, { job, chunk, attempt })
    else if (fault === 'unclear' && isWarmRun(attempt)) noteDoubtedWarmResult(turn, { job, chunk, attempt })
    else if (
      (fault === 'own-machine' || fault === 'app') &&
      isOwnMachineWrong(turn.state, { job, chunk, attempt }, value)
    )
      distrustOwnMachine(turn, job, attempt.worker)
  }
}

function noteComparison(turn: Turn, { record }: Job, { comparisons, disagreements }: PlanOf<'accept'>): void {
  const hasWarned = workersOftenDiffer(record)
  record.checks.comparisons += comparisons
  record.checks.disagreements += disagreements
  if (disagreements === 0 || hasWarned || !workersOftenDiffer(record)) return
  turn.warn('workers often differ from each other and from the reference run', {
    job: record.id,
    app: record.spec.app.manifest.name
  })
}

function verify(found: AttemptContext<RevealedAttempt>, isAudited: boolean): void {
  const { job, chunk, attempt } = found
  transitionAttempt<RevealedAttempt>(attempt, idOf(found), { state: 'VERIFIED' })
  // a better value replaced this one, which nothing would do for the rest of its batch
  const hasLost = lostToExactMajority(chunk, attempt)
  if (hasLost) auditWholeBatch(job, attempt)
  noteBatchMoved(job, attempt, isAudited && !hasLost)
}

/** Fetches the accepted value's files unless they are local. */
export function fetchResult(turn: Turn, job: Job, chunk: Chunk): void {
  const winners = attemptsIn(chunk, 'VERIFIED').filter(({ result }) => result.value === chunk.value)
  const files = agreedFiles(winners) ?? []
  if (files.length === 0 || winners.some(({ worker }) => worker === turn.state.self)) finalizeChunk(turn, job, chunk)
  else askForFiles(turn, job, chunk, winners)
}

/** Handles a completed or failed fetch of result files. */
export function onResultsStored(turn: Turn, job: Job, event: ResultsStored): void {
  const { chunk: index, value, stored, unavailableAt } = event
  const chunk = job.chunks[index]
  if (chunk === undefined || jobEnded(job.record.state)) return
  if (stored) noteFilesHere(turn, chunk, value)
  else if (chunk.state === 'ACTIVE' && !holdersOf(chunk, value).some(holder => owesFiles(turn.state, holder))) return
  else if (chunk.state === 'ACTIVE' && (hasResultChecker(job) || job.live.resultChecksDue.has(index))) {
    dropUnchecked(turn, job, chunk, { values: [value], unavailableAt })
    reviewChunk(turn, job, chunk)
    return
  }
  if (chunk.state !== 'VERIFIED' || chunk.storedAt !== undefined) return
  // a penalized worker can still deliver the files of its revoked result
  if (chunk.value !== value) return
  if (stored) {
    finalizeChunk(turn, job, chunk)
    return
  }
  setChunkState(job, chunk, 'PENDING')
  delete chunk.value
  for (const attempt of attemptsIn(chunk, 'VERIFIED')) {
    const found = { job, chunk, attempt }
    const why = reason('RESULT_UNAVAILABLE', 'its result files could not be fetched')
    if (unavailableAt.includes(attempt.worker)) retryLater(turn, found, 'EXPIRED', why)
    // not asked this time; if left VERIFIED it would never be compared again
    else transitionAttempt<RevealedAttempt>(attempt, idOf(found), { state: 'REVEALED' })
  }
  requeue(turn, job, chunk)
  // a result revealed meanwhile may suffice, and nothing else would trigger a review
  reviewChunk(turn, job, chunk)
}

/** Expires results whose files could not be fetched for checking, without a strike. */
export function dropUnchecked(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  { values, unavailableAt }: Pick<ResultsChecked, 'values' | 'unavailableAt'>
): void {
  for (const attempt of attemptsIn(chunk, 'REVEALED')) {
    if (!values.includes(attempt.result.value) || !unavailableAt.includes(attempt.worker)) continue
    const why = reason('RESULT_UNAVAILABLE', 'the files of its result could not be fetched to be checked')
    retryLater(turn, { job, chunk, attempt }, 'EXPIRED', why)
    demoteWorker(turn, { job, chunk, attempt })
    // it may be the last possible verifier, with unlimited keys
    const isAgain = undelivered(chunk).filter(other => isOfHost(other, attempt.network)).length > 1
    if (isAgain && isAdaptive(job) && chunk.state === 'ACTIVE') fallBackToReferenceRun(turn, job, chunk)
  }
  requeue(turn, job, chunk)
}

/**
 * Completes a chunk, after comparing results revealed during the fetch. Winners are notified and owed their price,
 * committed workers may still reveal, and the rest are recalled.
 */
function finalizeChunk(turn: Turn, job: Job, chunk: Chunk): void {
  const { record } = job
  applyPlan(turn, job, chunk, decideLateResults(turn.state, job, chunk, turn.now))
  if (chunk.state !== 'VERIFIED') return
  for (const attempt of attemptsIn(chunk, 'LEASED', 'RUNNING')) recallSuperseded(turn, { job, chunk, attempt })
  const winners = attemptsIn(chunk, 'VERIFIED')
  const files = agreedFiles(winners.filter(({ result }) => result.value === chunk.value)) ?? []
  const wasPrefetched = winners.some(winner => isLongRun(winner) || job.live.prefetched.has(winner.result))
  if (hasResultChecker(job) || chunk.verdicts !== undefined || wasPrefetched)
    turn.effect({ kind: 'accept-files', files: winners.flatMap(({ result }) => result.files ?? []) })
  const delivered = winners.find(({ result }) => result.value === chunk.value)
  if (delivered !== undefined && ignoresFiles(record.spec))
    turn.effect({
      kind: 'log-ignored-files',
      attempt: idOf({ job, chunk, attempt: delivered }),
      worker: delivered.worker,
      files
    })
  countCoverage(job, chunk)
  publishResult(turn, job, chunk, files)
  noteCheckedFiles(job, files)
  const { self, ownMachines } = turn.state
  setByVolunteers(job, chunk, !winners.some(({ worker }) => worker === self || ownMachines.has(worker)))
  noteRunnable(turn, job, chunk)
  setPay(turn, job, chunk)
  for (const attempt of winners) creditWorker(turn, { job, chunk, attempt })
  dropCheckpoint(turn, job, chunk)
  countStored(job, chunk)
  job.recentDone.push(turn.now)
  if (job.recentDone.length > 50) job.recentDone.shift()
  turn.saveChunk(job, chunk)
  awaitLateResults(turn, job, chunk)
  queuePayment(turn, job, chunk)
  // its files were on their way when its worker was distrusted
  for (const { worker } of winners) if (isDistrusted(job, worker)) doubtPaidResults(turn, job, worker)
}

function acceptLateResults(turn: Turn, job: Job, chunk: Chunk, { risk, wrong }: PlanOf<'accept-late'>): void {
  const isFinal = chunk.storedAt !== undefined
  for (const { attempt, fault } of wrong) rejectWrongResult(turn, { job, chunk, attempt }, chunk.value ?? '', fault)
  noteWrongResults(turn, job, chunk, wrong, chunk.value ?? '')
  for (const attempt of attemptsIn(chunk, 'REVEALED')) {
    const found = { job, chunk, attempt }
    verify(found, false)
    turn.saveChunk(job, chunk)
    if (!isFinal) continue
    setPay(turn, job, chunk)
    creditWorker(turn, found)
    oweWorker(turn.state, job, attempt)
    countCoverage(job, chunk)
  }
  if (risk !== undefined) setRisk(job, chunk, risk)
  if (isFinal) endLateResults(job, chunk)
}

/** The chunk's value is in dispute again, and no worker is owed anything for it. */
function reopen(turn: Turn, job: Job, chunk: Chunk): void {
  chunk.disputed = true
  undoDecision(turn, job, chunk)
  noteDispute(turn, job, chunk, 'a late result differs from the decided one')
}

function noteDispute(turn: Turn, job: Job, chunk: Chunk, text: string): void {
  job.record.disputes++
  turn.warn(text, { job: job.record.id, chunk: chunk.index })
  turn.saveChunk(job, chunk)
}

/** Moves the batches of a job on, and counts the results of those that passed their audits. */
export function auditBatches(turn: Turn, job: Job): void {
  closeBatches(turn, job)
  for (const members of passedBatches(turn, job)) {
    for (const { chunk, attempt } of members)
      applyPlan(turn, job, chunk, decideAuditedResult(turn.state, job, chunk, attempt, turn.now))
  }
}

/** Results that were not credible enough may be by now: their workers have proven themselves elsewhere. */
export function reviewWaitingChunks(turn: Turn, job: Job): void {
  if (!isAdaptive(job) && !isWarmApp(job.record.spec.app.manifest)) return
  for (const chunk of chunksAt(job, job.active)) {
    const isLive = chunk.attempts.some(attempt => attemptIsLive(attempt.state))
    if (chunk.state === 'ACTIVE' && !isLive && attemptsIn(chunk, 'REVEALED').length > 0) reviewChunk(turn, job, chunk)
  }
}

// Late results: committed but not yet revealed when the chunk is decided. During a grace period they are still
// compared, and paid if they match. They delay payment and the job's end, but not the chunk.

/** Grace period after the decision. */
const LATE_MS = 2000

/** Asks for the committed results of a chunk that has just been finalized. */
function awaitLateResults(turn: Turn, job: Job, chunk: Chunk): void {
  for (const attempt of attemptsIn(chunk, 'COMMITTED')) {
    const found = { job, chunk, attempt }
    if (!comparesBytes(job)) {
      recallSuperseded(turn, found)
      continue
    }
    leaveOpenBatch(found)
    if (attempt.reveal.askedAt === undefined) askForReveal(turn, found)
    setLate(job, chunk, true)
  }
  if (!job.late.has(chunk.index)) forgetFiles(chunk)
}

export function dropOverdueResults(turn: Turn, job: Job): void {
  const why = reason('RESULT_UNAVAILABLE', 'it was not here soon after its chunk was decided by other results')
  for (const chunk of chunksAt(job, job.late))
    if (turn.now >= dueBy(turn.state, chunk)) dropResultsOf(turn, job, chunk, why)
}

/** After a coordinator outage, workers get time to reconnect. */
function dueBy({ responsiveSince }: CoordinatorState, { storedAt = 0 }: Chunk): number {
  return storedAt < responsiveSince ? responsiveSince + RECONNECT_GRACE_MS : storedAt + LATE_MS
}

/** The job ends: results that have not come by now do not count. */
export function dropLateResults(turn: Turn, job: Job, why: Reason): void {
  for (const chunk of chunksAt(job, job.late)) dropResultsOf(turn, job, chunk, why)
}

function dropResultsOf(turn: Turn, job: Job, chunk: Chunk, why: Reason): void {
  setLate(job, chunk, false)
  for (const attempt of attemptsIn(chunk, 'COMMITTED')) endAttempt(turn, { job, chunk, attempt }, 'RECALLED', why)
  forgetFiles(chunk)
}

/** The last late result of a chunk was compared. */
function endLateResults(job: Job, chunk: Chunk): void {
  if (attemptsIn(chunk, 'COMMITTED').length > 0) return
  setLate(job, chunk, false)
  forgetFiles(chunk)
}

/**
 * Drops per-attempt file lists once no late result can contradict the chunk, which has its own list. Unless the result
 * is trusted, one list stays until payment, in case a strike reopens the decision. Lists of equivalent values stay, as
 * the only record of their fetched files.
 */
function forgetFiles(chunk: Chunk): void {
  const supporters = attemptsIn(chunk, 'VERIFIED').filter(({ result }) => result.value === chunk.value)
  const isMadeHere = supporters.some(isReferenceRun)
  const isFinal = isMadeHere || supporters.every(isAuthoritative)
  const kept = isFinal ? undefined : supporters.find(({ result }) => result.files !== undefined)
  for (const attempt of supporters) if (attempt !== kept) delete attempt.result.files
}
