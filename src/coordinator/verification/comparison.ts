import { openAttempts } from '../attempt.ts'
import { adoptSpec } from '../job-app.ts'
import { chunksAt, type Job } from '../job-state.ts'
import { invalidatePoolFacts } from '../scheduling/pool-scans.ts'
import type { Turn } from '../turn.ts'
import { comparesByClass, coordinatorClass } from './comparability.ts'
import { tellRestrictions } from './restrictions.ts'

/** Call after adopting a new tolerance. Undecided results are compared again, and excluded workers come back. */
export function toleranceChanged(turn: Turn, job: Job): void {
  const { state } = turn
  const { record, live } = job
  // its own two runs may now be equal; what was accepted meanwhile stays unverified
  if (record.nondeterministic !== undefined) record.nondeterministic = { ...record.nondeterministic, isReplaced: true }
  for (const chunk of chunksAt(job, new Set([...job.active, ...job.unpaid, ...job.needsAttempt]))) {
    if (chunk.attempts.length === 0) continue
    delete chunk.verdicts
    delete chunk.differences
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
  for (const { worker } of record.excluded ?? []) tellRestrictions(turn, worker)
}

/** Two reference runs differed only in metadata. The job goes on comparing content, exactly. */
export function compareContentExactly(turn: Turn, job: Job): void {
  const { record } = job
  adoptSpec(turn, job, { ...record.spec, config: { ...record.spec.config, tolerance: 0 } }, undefined)
  record.ignoresMetadata = true
  toleranceChanged(turn, job)
}
