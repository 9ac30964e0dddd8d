import type { ArchiveEntry } from '../../data/engines/archives.ts'
import type { ChunkResult, JobOutputFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef, ResultFileRef } from '../../model/files.ts'
import { defuseGitPath } from '../../model/paths.ts'
import type { BlobRef } from '../../model/services.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { readIntact } from '../io/job-storage.ts'
import type { PartialResult } from '../../model/partial-result.ts'
import { partialResult } from '../io/partial-result.ts'
import type { Job } from '../job-state.ts'
import { findJob } from '../jobs.ts'

export interface Download {
  readonly size?: number
  readonly read: () => AsyncIterable<Uint8Array> | Iterable<string>
}

/**
 * What can be downloaded of one kind of job. A long list takes two steps: the first may refuse, before the response has
 * begun, and returns the second, which reads the list when the reader's turn has come.
 */
export interface JobFiles {
  readonly list: (id: string) => Promise<() => Promise<readonly (ResultFileRef & JobOutputFile)[]>>
  readonly archive: (id: string) => Promise<() => Promise<Iterable<ArchiveEntry>>>
  readonly follow: (id: string) => Promise<(signal: AbortSignal) => AsyncIterable<ChunkResult>>
  readonly partial: (id: string, signal: AbortSignal) => Promise<PartialResult>
  /** @throws NS_E_BLOB_MISSING */
  readonly open: (id: string, path: string, sha256: string) => Promise<Required<Download>>
  readonly receipt: (id: string) => Promise<Download>
}

interface StoredJobs {
  readonly outputs: (id: string) => Promise<readonly FileRef[]>
  readonly grantOutputs: (id: string) => Promise<readonly FileRef[]>
  readonly results: (id: string, signal: AbortSignal) => AsyncIterable<ChunkResult>
  readonly receipt: (id: string) => Promise<BlobRef>
}

/** The files of partitioned jobs, which are in the blob store or, for a direct job, in its bucket. */
export function storedFiles(io: CoordinatorIo, jobs: StoredJobs): JobFiles {
  function* entriesOf(job: Job, files: readonly JobOutputFile[]): Generator<ArchiveEntry> {
    for (const { path, size, sha256, isExecutable } of files)
      yield { path: defuseGitPath(path), size, isExecutable, open: () => io.storage.of(job).read(sha256) }
  }
  return {
    list: async id => async () => await jobs.grantOutputs(id),
    archive: async id => async () => entriesOf(findJob(io.state, id), await jobs.outputs(id)),
    follow: async id => signal => jobs.results(id, signal),
    partial: async (id, signal) => await partialResult(io, findJob(io.state, id), signal),
    open: async (id, path, sha256) => {
      const job = io.state.jobs.get(id)
      const size = job && (await io.blobs.size(sha256))
      if (size !== undefined) return { size, read: () => readIntact(io.blobs, sha256) }
      const found = job && (await io.storage.of(job).findOutside('result', sha256))
      if (found !== undefined) return found
      throw new NightshiftError('NS_E_BLOB_MISSING', `job ${id} has no output ${path} any more`)
    },
    receipt: async id => {
      const { sha256, size } = await jobs.receipt(id)
      return { size, read: () => readIntact(io.blobs, sha256) }
    }
  }
}
