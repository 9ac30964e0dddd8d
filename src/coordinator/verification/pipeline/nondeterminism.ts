import { openAttempts } from '../../attempt.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import { endAttempt, firstQuorum, requeue } from '../../scheduling/attempts.ts'
import type { Turn } from '../../turn.ts'
import { UNVERIFIABLE } from '../admission.ts'
import { decidesAlone } from '../policy.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { provedNondeterministic } from '../comparability.ts'

/** Two reference runs of `chunk` differed. The job continues like one whose app declares `determinism: none`. */
export function markNondeterministic(turn: Turn, job: Job, chunk: Chunk): void {
  const { record } = job
  // the warning names the chunk, and would be printed again for each one whose comparison was under way
  if (!provedNondeterministic(job)) record.nondeterministic = { chunk: chunk.index }
  turn.saveJob(job)
  turn.warn(UNVERIFIABLE.text, { job: record.id, chunk: chunk.index, app: record.spec.app.manifest.name })
  for (const worker of job.live.awards.keys())
    if (!decidesAlone(turn.state, job, worker, turn.now)) job.live.awards.delete(worker)
  job.live.extraAwards.clear()
  job.live.invitations.clear()
  job.live.drawnVerifiers.clear()
  // its bids would become awards
  delete job.live.round
}

/**
 * Recalls the untrusted attempts of a non-deterministic job, and cancels its audits and disputes.
 * @returns the chunks that changed
 */
export function recallUnverifiable(turn: Turn, job: Job): readonly Chunk[] {
  const changed: Chunk[] = []
  for (const chunk of chunksAt(job, job.active)) {
    if (chunk.state !== 'ACTIVE') continue
    const open = openAttempts(chunk)
    const untrusted = open.filter(attempt => !isAuthoritative(attempt))
    // without an open attempt, `audit` queues a chunk that failed on workers for the coordinator
    if (untrusted.length === 0 && (chunk.audit === undefined || open.length === 0)) continue
    delete chunk.audit
    chunk.disputed = false
    chunk.quorum = firstQuorum(job)
    for (const attempt of untrusted) endAttempt(turn, { job, chunk, attempt }, 'RECALLED', UNVERIFIABLE)
    requeue(turn, job, chunk)
    changed.push(chunk)
  }
  return changed
}
