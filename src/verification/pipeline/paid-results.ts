import { reason } from '../../model/reasons.ts'
import { LEAST_AUDIT_RATE } from '../rules/worker-reputation.ts'
import { type Attempt, attemptsIn, become, type EndedAttempt, isPaid } from '../../coordinator/attempt.ts'
import { requeue, restarted, runHereInstead } from '../../coordinator/scheduling/attempts.ts'
import { isNamed } from '../trust.ts'
import { type Chunk, idOf, type Job } from '../../coordinator/job-state.ts'
import { RESULTS } from '../../coordinator/tables.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { weighSupport } from './second-looks.ts'

// A worker may ask for its pay at any time, so pay cannot make a result final: a liar would have each lie paid before
// an audit catches the next. While a job runs, paid results of a caught worker are decided again. The pay stays with
// the worker, because receipts only grow. Paid chunks are not in memory, so an effect reads them from the store first.

/** Chunks that one effect reads at most. */
const READ_AT_ONCE = 256

/**
 * A worker was caught: the job does not end before it has looked at the paid results of that worker.
 * @param worker or the host of all its keys
 */
export function doubtPaidResults(turn: Turn, job: Job, worker: string): void {
  const { record } = job
  const paid = job.paidChunks.get(worker)
  if (paid === undefined) return
  // results of a trusted peer count at once: it can make up any number while its first audit runs
  for (const index of isNamed(turn.state, worker) ? paid : paid.slice(-mostDoubted(job))) job.doubtedChunks.add(index)
  record.doubted = [...new Set([...(record.doubted ?? []), worker])]
  turn.saveJob(job)
}

/**
 * On average a liar gets one lie through for each result between two audits before it is caught. Among more results
 * than these, that is within the share that the job accepts. So one error of an honest machine costs a bounded amount.
 */
function mostDoubted({ policy }: Job): number {
  return Math.round(1 / (LEAST_AUDIT_RATE * policy.epsilon))
}

/** Has the next doubted chunks read, unless some are being read. */
export function readDoubtedChunks(turn: Turn, job: Job): void {
  if (job.record.doubted === undefined || job.isReadingDoubted === true) return
  if (job.doubtedChunks.size === 0) {
    delete job.record.doubted
    turn.saveJob(job)
    return
  }
  job.isReadingDoubted = true
  turn.effect({ kind: 'read-paid', jobId: job.record.id, chunks: [...job.doubtedChunks].slice(0, READ_AT_ONCE) })
}

/** A paid result stands where `weighSupport` finds it sure enough. Else its chunk begins again. */
export function onPaidRead(turn: Turn, job: Job, read: readonly Chunk[]): void {
  const { record } = job
  if (job.isReadingDoubted !== true) return
  delete job.isReadingDoubted
  for (const chunk of read) {
    job.doubtedChunks.delete(chunk.index)
    const known = job.chunks[chunk.index]
    if (known?.state !== 'DECIDED' || known.epoch !== chunk.epoch) continue
    const supporters = attemptsIn(chunk, 'SETTLED')
    const isDoubted = (name = ''): boolean => record.doubted?.includes(name) === true
    if (!supporters.some(({ worker, network }) => isDoubted(worker) || isDoubted(network))) continue
    const { believed, risk, isEnough } = weighSupport(turn.state, job, chunk, supporters, turn.now)
    const isAlone = supporters.length === 1
    record.risk -= chunk.risk ?? 0
    // another key of a caught host may still be proven, and must not be paid again for its word alone
    if (isAlone && !isDoubted(supporters[0]?.worker)) beginAgain(turn, job, chunk, [])
    else if (isAlone || !isEnough) beginAgain(turn, job, chunk, believed)
    else {
      record.risk += risk
      chunk.risk = risk
      turn.saveChunk(job, chunk)
    }
  }
}

/** @param believed their workers may have the chunk again; the hosts of the others may not */
function beginAgain(turn: Turn, job: Job, stored: Chunk, believed: readonly Attempt[]): void {
  const { record } = job
  const chunk = { ...restarted(job, stored), attempts: stored.attempts, excluded: stored.excluded }
  job.chunks[chunk.index] = chunk
  const supporters = attemptsIn(chunk, 'SETTLED')
  turn.write(RESULTS.delete([record.id, chunk.index]))
  const why = reason('REVOKED', 'it was paid, and rests on a worker that failed a check later: it does not count')
  const isSecondTime = attemptsIn(chunk, 'REVOKED').some(isPaid)
  for (const attempt of supporters) {
    const mayRetry = believed.includes(attempt) ? { retryAtMs: turn.now } : {}
    become<EndedAttempt>(attempt, idOf({ job, chunk, attempt }), {
      state: 'REVOKED',
      reason: why,
      isPaid: true,
      ...mayRetry
    })
  }
  record.verified--
  record.decided--
  record.checks.revoked++
  // else hosts could have themselves caught in turn, and be paid for the same work again and again
  if (!isSecondTime || !runHereInstead(turn, job, chunk)) requeue(turn, job, chunk)
}
