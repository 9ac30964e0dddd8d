import type { FileRef } from '../model/files.ts'
import { awaitsIngest, hasProvisionalKey } from '../model/pending-hash.ts'
import { jobEnded } from '../model/states.ts'
import type { ChunkIngested } from './events.ts'
import type { Job } from './job-state.ts'
import { JOB_SPECS } from './tables.ts'
import type { Turn } from './turn.ts'

// A job with a large input runs as soon as its chunk boundaries are known. Ingest then copies the chunks into the
// store, in order, and finally hashes the source files. See io/ingest.ts.

/** Starts or resumes ingest, if anything is left of it. That of a direct job also keeps its window. */
export function continueIngest(turn: Turn, { record, chunks }: Job): void {
  const isLeft = record.spec.source.some(hasProvisionalKey) || chunks.some(({ input }) => awaitsIngest(input))
  if (isLeft || record.direct !== undefined) turn.effect({ kind: 'ingest', jobId: record.id })
}

export function onChunkIngested(turn: Turn, job: Job, { index, sha256, size }: ChunkIngested): void {
  const chunk = job.chunks[index]
  if (jobEnded(job.record.state) || chunk === undefined || !awaitsIngest(chunk.input)) return
  const ready = { ...chunk, input: { ...chunk.input, sha256, size: size ?? chunk.input.size } }
  job.chunks[index] = ready
  turn.saveChunk(job, ready)
}

export function onSourceHashed(turn: Turn, { record }: Job, source: readonly FileRef[]): void {
  if (jobEnded(record.state)) return
  record.spec = { ...record.spec, source }
  turn.write(JOB_SPECS.put(record.id, record.spec))
}
