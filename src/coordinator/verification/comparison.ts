import { openAttempts } from '../attempt.ts'
import { adoptSpec } from '../job-app.ts'
import { chunksAt, type Job } from '../job-state.ts'
import { invalidatePoolFacts } from '../scheduling/pool-scans.ts'
import type { Turn } from '../turn.ts'
import { comparesByClass, coordinatorClass } from './comparability.ts'
import { readmitDifferingWorkers } from './restrictions.ts'
import { reviewClaims } from '../billing/back-pay.ts'

/** Call after adopting new rules. Undecided results are compared again, and excluded workers come back. */
export function comparisonChanged(turn: Turn, job: Job): void {
  const { state } = turn
  const { record, live } = job
  // its own two runs may now be equal; what was accepted meanwhile stays unverified
  if (record.verified === 0) delete record.nondeterministic
  record.nondeterministic &&= { ...record.nondeterministic, isReplaced: true }
  delete record.contradicted
  delete record.differenceKinds
  delete record.unmatchedChecks
  live.remainders.clear()
  for (const chunk of chunksAt(job, new Set([...job.active, ...job.unpaid, ...job.needsAttempt]))) {
    if (chunk.attempts.length === 0) continue
    delete chunk.verdicts
    delete chunk.differences
    delete chunk.tolerated
    delete chunk.hasNewTolerance
    for (const attempt of openAttempts(chunk))
      if (comparesByClass(job)) attempt.numericClass ??= coordinatorClass(state, job)
      else delete attempt.numericClass
    if (state.resultChecks.has(`${record.id}/${chunk.index}`)) live.staleChecks.add(chunk.index)
    if (chunk.state === 'ACTIVE') live.resultChecksDue.set(chunk.index, turn.now)
    turn.saveChunk(job, chunk)
  }
  live.tallies.clear()
  live.avoidedClasses.clear()
  delete live.guests
  job.nextRoundAt = 0
  invalidatePoolFacts(state, job)
  turn.saveJob(job)
  readmitDifferingWorkers(turn, job)
  reviewClaims(turn, job)
}

/** Two reference runs differed only in metadata. The job goes on comparing content, exactly. */
export function compareContentExactly(turn: Turn, job: Job): void {
  const { record } = job
  adoptSpec(turn, job, { ...record.spec, config: { ...record.spec.config, tolerance: 0 } }, undefined)
  record.ignoresMetadata = true
  comparisonChanged(turn, job)
}

/** Two reference runs differed only in standard error. The job goes on without comparing that stream. */
export function ignoreStderr(turn: Turn, job: Job): void {
  adoptSpec(turn, job, { ...job.record.spec, ignoresStderr: true }, undefined)
  comparisonChanged(turn, job)
}
