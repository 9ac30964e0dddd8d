// A job's feed lists, in order, each result that was accepted or revoked and each chunk that failed. It is written in
// the same batch as the change itself, so a reader with a cursor misses nothing, whoever restarts.
import { unmatchedGlobs } from '../data/compare/globs.ts'
import { type FileRef, totalSize } from '../model/files.ts'
import { attemptsIn } from './attempt.ts'
import { type Chunk, isStored, type Job } from './job-state.ts'
import { FEED, type FeedEntry, RESULTS } from './tables.ts'
import type { Turn } from './turn.ts'
import { hasComparedContent } from './verification/pipeline/unchecked.ts'

/** Stores an accepted result, after its coverage is counted. */
export function publishResult(turn: Turn, job: Job, chunk: Chunk, files: readonly FileRef[]): void {
  const { record } = job
  turn.write(RESULTS.put([record.id, chunk.index], files))
  if (record.open !== undefined) record.open.bytes += chunk.input.size + totalSize(files)
  chunk.event = append(turn, job, chunk, { kind: 'accepted' }, files)
  if (isSought(job, files)) record.found ??= chunk.index
}

/** Deletes a stored result. Call it while the chunk still has its supporters. */
export function retractResult(turn: Turn, job: Job, chunk: Chunk): void {
  const { record } = job
  turn.write(RESULTS.delete([record.id, chunk.index]))
  // a reader that has not come this far could no longer download its files
  if (chunk.event !== undefined) turn.write(FEED.delete([record.id, chunk.event]))
  delete chunk.event
  append(turn, job, chunk, { kind: 'revoked' })
  if (record.found !== chunk.index) return
  delete record.found
  if (record.stopping?.finish === 'found') delete record.stopping
}

export function publishFailure(turn: Turn, job: Job, chunk: Chunk): void {
  append(turn, job, chunk, { kind: 'failed', error: chunk.error?.message })
}

/** Gives a feed to an unfinished job of an earlier release. The workers of its paid results are not in memory. */
export function backfillFeed(turn: Turn, job: Job): void {
  job.record.events = 0
  turn.saveJob(job)
  for (const chunk of job.chunks) {
    if (chunk.state === 'FAILED') publishFailure(turn, job, chunk)
    else if (chunk.state === 'DECIDED' || isStored(chunk)) append(turn, job, chunk, { kind: 'accepted' })
  }
}

function append(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  what: Pick<FeedEntry, 'kind' | 'error'>,
  files: readonly FileRef[] = []
): number {
  const { record } = job
  const { index, epoch, app, input, coverage, reused } = chunk
  const position = record.events ?? 0
  record.events = position + 1
  const workers = (reused?.by ?? attemptsIn(chunk, 'VERIFIED', 'SETTLED')).map(({ worker }) => worker)
  const isConfirmed = coverage === 'compared' || workers.includes(turn.state.self)
  const checked = (isConfirmed && hasComparedContent(job, chunk, files)) || undefined
  const entry = { ...what, chunk: index, epoch, app, key: input.key, workers, checked, bytes: record.open?.bytes }
  turn.write(FEED.put([record.id, position], entry))
  turn.saveJob(job)
  return position
}

/** Whether a result has the file that `--until` waits for. */
export function isSought({ record }: Job, files: readonly FileRef[] = []): boolean {
  const { until } = record.spec.config
  return until !== undefined && unmatchedGlobs([until], files).length === 0
}

/** Whether a result steers the job's owner, so that no worker's reputation is enough for it. */
export function mustBeChecked(job: Job, chunk: Chunk, files: readonly FileRef[] | undefined): boolean {
  return chunk.input.mustCheck === true || isSought(job, files)
}
