import { reason } from '../../../model/reasons.ts'
import { MIN_AUDIT_RATE } from '../../../verification/worker-reputation.ts'
import { type Attempt, attemptsIn, transitionAttempt, type EndedAttempt, isPaid } from '../../attempt.ts'
import { requeue, resetChunk, fallBackToReferenceRun } from '../../scheduling/attempts.ts'
import { isDistrusted, isOwnOrAllowlisted } from '../trust.ts'
import { type Chunk, idOf, type Job } from '../../job-state.ts'
import { retractResult } from '../../result-feed.ts'
import type { Turn } from '../../turn.ts'
import { weighSupport } from './unpaid-results.ts'
import type { ReuseObstacle } from '../../../model/reuse.ts'
import { setRisk, uncountResult } from '../../job-counts.ts'
import { passedChecker } from './checker-verdicts.ts'
import { restsOnWarmRun, WARM_RESULTS } from '../warm-runs.ts'

// Payment cannot make a result final: workers can demand it at any time, and so get ahead of their audits. While a job
// runs, a penalized worker's paid results are verified again. It keeps the pay, since receipts are monotonic. Paid
// chunks are not in memory, so an effect loads them first.

/** Maximum chunks read per effect. */
const READ_BATCH_SIZE = 256

/**
 * Queues a penalized worker's paid results for review before the job can end.
 * @param worker a peer ID, a host to cover all its keys, or `WARM_RESULTS`
 */
export function doubtPaidResults(turn: Turn, job: Job, worker: string): void {
  const { record } = job
  const isOfAll = worker === WARM_RESULTS || isDistrusted(job, worker)
  // `paidChunks` has only the results that relied on reputation
  const paid = isOfAll ? decidedChunks(job) : job.paidChunks.get(worker)
  if (paid === undefined) return
  // review all of a trusted peer's results: it can forge any number during its first audit
  for (const index of isOfAll || isOwnOrAllowlisted(turn.state, worker) ? paid : paid.slice(-reviewWindow(job)))
    job.doubtedChunks.add(index)
  record.doubted = [...new Set([...(record.doubted ?? []), worker])]
  turn.saveJob(job)
}

function decidedChunks({ chunks }: Job): readonly number[] {
  return chunks.filter(({ state }) => state === 'DECIDED').map(({ index }) => index)
}

/**
 * Review window, which bounds the cost of one honest error. An attacker passes about 1 / (audit rate) wrong results
 * before detection, which is within the error budget of any longer history.
 */
function reviewWindow({ policy }: Job): number {
  return Math.round(1 / (MIN_AUDIT_RATE * policy.epsilon))
}

/** Loads the next chunks to review, unless a read is in flight. */
export function readDoubtedChunks(turn: Turn, job: Job): void {
  if (job.record.doubted === undefined || job.live.isReadingDoubted === true) return
  if (job.doubtedChunks.size === 0) {
    delete job.record.doubted
    turn.saveJob(job)
    return
  }
  job.live.isReadingDoubted = true
  turn.effect({ kind: 'read-paid', jobId: job.record.id, chunks: [...job.doubtedChunks].slice(0, READ_BATCH_SIZE) })
}

/** Keeps paid results that `weighSupport` still accepts, and restarts the other chunks. */
export function onPaidRead(turn: Turn, job: Job, read: readonly Chunk[]): void {
  const { record } = job
  if (job.live.isReadingDoubted !== true) return
  delete job.live.isReadingDoubted
  for (const chunk of read) {
    job.doubtedChunks.delete(chunk.index)
    const known = job.chunks[chunk.index]
    if (known?.state !== 'DECIDED' || known.epoch !== chunk.epoch) continue
    const supporters = attemptsIn(chunk, 'SETTLED')
    const isDoubted = (name = ''): boolean => record.doubted?.includes(name) === true
    // how a reused result was computed is not known
    if (isDoubted(WARM_RESULTS) && (chunk.reused !== undefined || restsOnWarmRun(supporters))) {
      if (chunk.reused === undefined) restartPaidChunk(turn, job, chunk, supporters)
      else restartReusedChunk(turn, job, chunk, 'LESS_VERIFIED')
      continue
    }
    if (!(chunk.reused?.by ?? supporters).some(({ worker, network }) => isDoubted(worker) || isDoubted(network)))
      continue
    const runs = chunk.reused?.by ?? supporters.map(({ worker, result }) => ({ worker, value: result.value }))
    const hasDistrusted = runs.some(({ worker }) => isDistrusted(job, worker))
    if (hasDistrusted && runs.some(({ worker, value }) => worker === turn.state.self && value === chunk.value)) continue
    if (!hasDistrusted && passedChecker(job, chunk)) continue
    if (chunk.reused !== undefined) {
      restartReusedChunk(turn, job, chunk, hasDistrusted ? 'DISTRUSTED' : 'HOST_CAUGHT')
      continue
    }
    const { credible, risk, isEnough } = weighSupport(turn.state, job, chunk, supporters, turn.now)
    const isAlone = supporters.length === 1
    // another key of a penalized host may still be proven, and must not be paid again for an unreplicated result
    if (hasDistrusted)
      restartPaidChunk(
        turn,
        job,
        chunk,
        credible.filter(({ worker }) => !isDistrusted(job, worker))
      )
    else if (isAlone && !isDoubted(supporters[0]?.worker)) restartPaidChunk(turn, job, chunk, [])
    else if (isAlone || !isEnough) restartPaidChunk(turn, job, chunk, credible)
    else {
      setRisk(job, chunk, risk)
      turn.saveChunk(job, chunk)
    }
  }
}

function restartReusedChunk(turn: Turn, job: Job, chunk: Chunk, why: ReuseObstacle): void {
  const { record } = job
  record.notReused = { ...record.notReused, [why]: (record.notReused?.[why] ?? 0) + 1 }
  restartPaidChunk(turn, job, chunk, [])
}

/** @param credible attempts whose workers may rerun the chunk; the others' hosts may not */
function restartPaidChunk(turn: Turn, job: Job, stored: Chunk, credible: readonly Attempt[]): void {
  const { record } = job
  const chunk = { ...resetChunk(job, stored), attempts: stored.attempts, excluded: stored.excluded }
  job.chunks[chunk.index] = chunk
  const supporters = attemptsIn(chunk, 'SETTLED')
  retractResult(turn, job, stored)
  const why = reason(
    'REVOKED',
    'it was paid, and rests on a worker or a warm process that came into doubt later: it does not count'
  )
  const isSecondTime = attemptsIn(chunk, 'REVOKED').some(isPaid)
  for (const attempt of supporters) {
    const mayRetry = credible.includes(attempt) ? { retryAtMs: turn.now } : {}
    transitionAttempt<EndedAttempt>(attempt, idOf({ job, chunk, attempt }), {
      state: 'REVOKED',
      reason: why,
      isPaid: true,
      ...mayRetry
    })
  }
  uncountResult(job, stored)
  record.checks.revoked++
  // otherwise hosts could get penalized in turn and be paid repeatedly for the same chunk
  if (!isSecondTime || !fallBackToReferenceRun(turn, job, chunk)) requeue(turn, job, chunk)
}
