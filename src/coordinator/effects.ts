import type { LogNote } from '../kernel/turn.ts'
import type { FileRef } from '../model/files.ts'
import type { BlobRef } from '../model/services.ts'
import type { AttemptId } from '../model/task.ts'
import type { BackPayClaim } from './state.ts'

export interface ResultToCheck {
  readonly value: string
  readonly files: readonly FileRef[]
  readonly from: readonly string[]
}

/** Work that a turn starts, once its writes are on disk. */
export type CoordinatorEffect =
  /** downloads the input from the job's data source */
  | { readonly kind: 'fetch-input'; readonly jobId: string }
  | { readonly kind: 'ingest'; readonly jobId: string }
  | { readonly kind: 'partition'; readonly jobId: string; readonly run: number }
  | {
      readonly kind: 'run-reference'
      readonly attempt: AttemptId
      readonly delayMs?: number
      /** it may share a process with the job's other reference runs */
      readonly isWarm?: true
      /** a new warm process handles these chunks first */
      readonly after?: readonly number[]
    }
  /** `files` is the whole result */
  | {
      readonly kind: 'log-ignored-files'
      readonly attempt: AttemptId
      readonly worker: string
      readonly files: readonly FileRef[]
    }
  | {
      readonly kind: 'fetch-results'
      readonly jobId: string
      readonly chunk: number
      readonly value: string
      readonly from: readonly string[]
      readonly files: readonly FileRef[]
      /** for a result not yet accepted: the host that sends its files for the result checker */
      readonly unacceptedOf?: string
    }
  /** files of accepted or equivalent results stop counting against their senders' quota */
  | { readonly kind: 'accept-files'; readonly files: readonly FileRef[] }
  /** cancels the fetch of a value that no result has any more; no event follows */
  | { readonly kind: 'stop-fetch'; readonly jobId: string; readonly chunk: number; readonly value: string }
  /** `checkpoint-fetched` follows if it succeeds */
  | {
      readonly kind: 'fetch-checkpoint'
      readonly attempt: AttemptId
      readonly worker: string
      readonly content: BlobRef
      readonly ranMs: number
    }
  | { readonly kind: 'delete-checkpoint'; readonly content: BlobRef }
  /** runs the built-in comparator or the app's result checker on one or two results */
  | {
      readonly kind: 'check-results'
      readonly jobId: string
      readonly chunk: number
      readonly results: readonly ResultToCheck[]
    }
  /** `claim-checked` follows */
  | { readonly kind: 'check-claim'; readonly claim: BackPayClaim }
  /** reads these chunks from the store; `paid-read` follows */
  | { readonly kind: 'read-paid'; readonly jobId: string; readonly chunks: readonly number[] }
  /** `consumed-read` follows if the open job has anything to release, such as to free `bytes` of disk space */
  | { readonly kind: 'read-consumed'; readonly jobId: string; readonly bytes?: number }
  | { readonly kind: 'assemble'; readonly jobId: string }
  /** copies the output to the job's destination */
  | { readonly kind: 'deliver'; readonly jobId: string }
  /** stops every effect of the job that is still running */
  | { readonly kind: 'stop'; readonly jobId: string }
  /** builds a finished job's receipt; `receipt-made` follows */
  | { readonly kind: 'make-receipt'; readonly jobId: string }
  /** answered by an `update` with this limit */
  | { readonly kind: 'grow-memory'; readonly jobId: string; readonly memoryMiB: number }
  /** garbage-collects unused uploads and the data of removed and finished jobs */
  | { readonly kind: 'tidy' }
  | {
      readonly kind: 'log'
      readonly attempt: AttemptId
      readonly worker: string
      readonly stream: string
      readonly text: string
    }
  | { readonly kind: 'changed'; readonly jobId: string }
  /** a newer incarnation of this coordinator exists, so this one must stop */
  | { readonly kind: 'superseded'; readonly incarnation: number; readonly worker: string }
  /** older entries may be archived */
  | { readonly kind: 'checkpointed'; readonly seq: number }
  | LogNote
