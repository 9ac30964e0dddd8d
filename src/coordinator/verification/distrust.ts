// A job's owner can distrust a worker on their own knowledge. That is no penalty: the worker keeps its reputation and
// is paid for what was accepted, but its results in this job are computed again. The same happens to an own machine
// that a reference run contradicts.
import { attemptsIn } from '../attempt.ts'
import { settleJob } from '../billing/settlement.ts'
import { chunksAt, type Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'
import { doubtPaidResults } from './pipeline/paid-results.ts'
import { LEFT_JOB, recallUndecided } from './pipeline/strikes.ts'
import { distrustOf, isDistrusted } from './trust.ts'
import { dropFromJob } from './pipeline/exclusions.ts'

/** Call after workers were added to the job's list. */
export function distrustWorkers(turn: Turn, job: Job, workers: readonly string[]): void {
  recallUndecided(turn, job, chunksAt(job, [...job.active, ...job.late]), it => workers.includes(it.worker), LEFT_JOB)
  for (const worker of workers) {
    dropFromJob(turn, job, worker, distrustOf(job, worker) ?? LEFT_JOB)
    doubtPaidResults(turn, job, worker)
  }
}

/** Nearly all results of an own machine are unchecked, so one that is wrong puts them all in doubt. */
export function distrustOwnMachine(turn: Turn, job: Job, worker: string): void {
  if (isDistrusted(job, worker)) return
  job.record.contradicted = [...(job.record.contradicted ?? []), worker]
  distrustWorkers(turn, job, [worker])
}

/** Pays the results of distrusted workers that were accepted earlier, and then has them computed again. */
export function withdrawDistrustedResults(turn: Turn, job: Job): void {
  if ((job.record.spec.config.distrust ?? job.record.contradicted) === undefined) return
  const supporters = chunksAt(job, job.unpaid)
    .filter(({ index }) => !job.late.has(index))
    .flatMap(chunk => attemptsIn(chunk, 'VERIFIED'))
  const workers = new Set(supporters.map(({ worker }) => worker).filter(worker => isDistrusted(job, worker)))
  if (workers.size === 0) return
  settleJob(turn, job)
  for (const worker of workers) doubtPaidResults(turn, job, worker)
}
