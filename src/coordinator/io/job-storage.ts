import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { BlobStore, ChunkStore } from '../../model/services.ts'
import { withHashCheck } from '../../util/verified-content.ts'
import type { Staging } from './buckets/staging.ts'

export interface JobFile {
  readonly size: number
  readonly read: () => AsyncIterable<Uint8Array>
}

export interface AcceptedResult {
  readonly chunk: number
  readonly files: readonly FileRef[]
  /** workers that have them */
  readonly from: readonly string[]
}

/** Where a job's inputs and results are: in the blob store, or for a direct job in its buckets. */
export interface JobStorage {
  /** the results in its destination; undefined if all are here */
  readonly staging?: Staging
  /** Streams a result or an output, and fails before its end if it is damaged. */
  read(sha256: string, signal?: AbortSignal): AsyncIterable<Uint8Array>
  /** The size of a result that is outside the blob store. Does not ask the bucket. */
  outsideSize(sha256: string): Promise<number | undefined>
  /** @throws NS_E_BLOB_MISSING if its bucket no longer has it */
  findOutside(kind: 'result' | 'input', sha256: string): Promise<JobFile | undefined>
  /** Runs a step of a chunk. Nothing that it has looked up or written leaves the coordinator before it ends. */
  withChunk<T>(chunk: number, step: (store: ChunkStore) => Promise<T>): Promise<T>
  awaitSpaceForRun(chunk: number, signal: AbortSignal): Promise<void>
  /** Stores an accepted result. `fetch` brings to the coordinator whatever has no shorter way. */
  receive<T>(result: AcceptedResult, fetch: () => Promise<T>, signal: AbortSignal): Promise<T>
  /** Resolves once all accepted results are in their lasting place. */
  flush(signal: AbortSignal): Promise<void>
}

/**
 * Streams a result or an output to a reader that cannot check it, such as an assembler or a browser. Damaged content is
 * deleted, so that the next job computes it again.
 */
export function readIntact(blobs: BlobStore, sha256: string): AsyncIterable<Uint8Array> {
  return withHashCheck(blobs.open(sha256), sha256, async () => {
    await blobs.delete(sha256)
    return new NightshiftError('NS_E_BLOB_CORRUPT', `the stored file ${sha256} was damaged, and has been deleted`, {
      remedy:
        'check the disk of the coordinator, and submit the job again with --reuse, which runs only what is missing'
    })
  })
}

export function localStorageIn(blobs: BlobStore): JobStorage {
  return {
    read: sha256 => readIntact(blobs, sha256),
    outsideSize: async () => undefined,
    findOutside: async () => undefined,
    withChunk: async (_, step) => await step(blobs),
    awaitSpaceForRun: async () => undefined,
    receive: async (_, fetch) => await fetch(),
    flush: async () => undefined
  }
}
