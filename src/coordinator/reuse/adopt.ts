// A job takes over results while it is PARTITIONING. They count as decided and cost nothing. Like its own paid results,
// they run again if a host that they rest on is caught before the job ends.
import { jobFinal } from '../../model/states.ts'
import { notePaid } from '../billing/settlement.ts'
import type { CoordinatorEvent } from '../events.ts'
import type { Chunk, Job, JobRecord } from '../job-state.ts'
import { resetChunk } from '../scheduling/attempts.ts'
import { isSought, publishResult, retractResult } from '../result-feed.ts'
import type { Turn } from '../turn.ts'
import { countCoverage } from '../verification/pipeline/coverage.ts'
import { MAX_DISTRUSTED_WORKERS } from '../../model/job-settings.ts'
import type { CoordinatorState } from '../state.ts'
import { countReused, uncountAllReused } from '../job-counts.ts'
import { FEED } from '../tables.ts'

export function adoptResults(
  turn: Turn,
  job: Job,
  { run, results }: Extract<CoordinatorEvent, { kind: 'reused' }>
): void {
  const { record } = job
  if (record.state !== 'PARTITIONING' || run !== job.partitions) return
  const earlier = turn.state.jobs.get(record.spec.reuse?.job ?? '')?.record
  // its samples bound the errors in any part of its results; after a strike they would promise too much here
  const samples = earlier?.strikes === 0 ? earlier.samples : undefined
  for (const { index, files, coverage = 'unverified', ...result } of results) {
    if (isSought(job, files) && coverage !== 'compared' && coverage !== 'trusted') continue
    const chunk: Chunk = { ...(job.chunks[index] as Chunk), ...result, state: 'DECIDED' }
    job.chunks[index] = chunk
    if (coverage === 'proven' && samples !== undefined) record.samples = samples
    countCoverage(job, chunk, coverage === 'proven' && samples === undefined ? 'unverified' : coverage)
    turn.saveChunk(job, chunk)
    publishResult(turn, job, chunk, files)
    countReused(job, chunk)
    notePaid(turn.state, job, chunk)
    noteDismissed(turn.state, record, chunk)
  }
}

/** A dismissal need not be for wrong results, so they are reused, but with a warning. */
function noteDismissed({ dismissed, self }: CoordinatorState, record: JobRecord, { reused, value }: Chunk): void {
  const runs = reused?.by ?? []
  if (runs.some(run => run.worker === self && run.value === value)) return
  const found = runs.map(({ worker }) => worker).filter(worker => dismissed.has(worker))
  if (found.length === 0) return
  record.reusedFromDismissed = [...new Set([...(record.reusedFromDismissed ?? []), ...found])].slice(
    0,
    MAX_DISTRUSTED_WORKERS
  )
}

/** Undoes the adoptions of a partitioning that did not finish. */
export function discardReused(turn: Turn, job: Job): void {
  const { record, chunks } = job
  const { events: adopted = 0 } = record
  if (record.reused === undefined) return
  for (const chunk of chunks.filter(({ state }) => state === 'DECIDED')) {
    const pending = resetChunk(job, chunk)
    chunks[chunk.index] = pending
    turn.saveChunk(job, pending)
    retractResult(turn, job, chunk)
  }
  // a decided chunk forgets its place in the feed
  for (let position = 0; position < adopted; position++) turn.write(FEED.delete([record.id, position]))
  uncountAllReused(job)
  delete record.reusedFromDismissed
  delete record.samples
  job.paidChunks.clear()
}

/** A job's receipt discloses the seed that it took over, which may also draw the audits of a retry of the other job. */
export function noteSharedSeed(turn: Turn, { spec: { reuse } }: JobRecord): void {
  const earlier = turn.state.jobs.get(reuse?.job ?? '')
  if (earlier === undefined || earlier.record.seed !== reuse?.seed || jobFinal(earlier.record)) return
  earlier.record.areLotsKnown = true
  turn.saveJob(earlier)
}
