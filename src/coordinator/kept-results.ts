// A completed job keeps the results of its chunks, so that another job can reuse them. They are a cache: the oldest go
// when they exceed their quota or the disk fills. A job's output is not affected, nor is a failed or aborted job.
import { jobFinal } from '../model/states.ts'
import type { Job, JobRecord } from './job-state.ts'
import type { CoordinatorState } from './state.ts'
import { UNCLEANED } from './tables.ts'
import type { Turn } from './turn.ts'
import { awaitedJobs } from './predecessors.ts'

/** Whether the accepted results of the job's chunks are still stored. */
export function hasResults(record: JobRecord): boolean {
  return !jobFinal(record) || record.keptBytes !== undefined
}

/** Completed jobs whose results may be released, oldest first. */
function releasable(state: CoordinatorState): readonly Job[] {
  const awaited = awaitedJobs(state)
  return [...state.jobs.values()]
    .filter(({ record }) => record.state === 'COMPLETED' && hasResults(record) && !awaited.has(record.id))
    .sort((a, b) => (a.record.endedAt ?? 0) - (b.record.endedAt ?? 0))
}

export function enforceResultQuota(turn: Turn): void {
  const { keepResultsBytes: quota = Infinity } = turn.state.config
  let total = 0
  for (const job of releasable(turn.state)) {
    const { keptBytes = 0 } = job.record
    // results that can never fit must not displace the others first
    if (keptBytes > quota) release(turn, job)
    else total += keptBytes
  }
  if (total > quota) releaseOldestResults(turn, total - quota)
}

export function releaseOldestResults(turn: Turn, bytes: number): void {
  let left = bytes
  for (const job of releasable(turn.state)) {
    if (left <= 0) return
    left -= job.record.keptBytes ?? 0
    release(turn, job)
  }
}

function release(turn: Turn, job: Job): void {
  const { record } = job
  delete record.keptBytes
  delete record.canRetry
  job.paidChunks.clear()
  turn.saveJob(job)
  turn.write(UNCLEANED.put(record.id, true))
  turn.effect({ kind: 'stop', jobId: record.id })
}
