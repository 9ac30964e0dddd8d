import type { LogNote } from '../kernel/turn.ts'
import type { FileRef } from '../model/files.ts'
import type { AttemptId } from '../model/task.ts'

/** A result to be checked, and the workers that have it. */
export interface ResultToCheck {
  readonly value: string
  readonly files: readonly FileRef[]
  readonly from: readonly string[]
}

/** Work that a turn starts, once its writes are on disk. */
export type CoordinatorEffect =
  /** copies the files at the job's data source */
  | { readonly kind: 'fetch-input'; readonly jobId: string }
  | { readonly kind: 'ingest'; readonly jobId: string }
  | { readonly kind: 'partition'; readonly jobId: string; readonly run: number }
  | { readonly kind: 'run-reference'; readonly attempt: AttemptId }
  | {
      readonly kind: 'fetch-results'
      readonly jobId: string
      readonly chunk: number
      readonly value: string
      readonly from: readonly string[]
      readonly files: readonly FileRef[]
      /** set where the result is not accepted yet: the host that sends its files for the result checker */
      readonly unacceptedOf?: string
    }
  /** files of results that count, as they are or as equal ones: they take nothing of their senders' room any more */
  | { readonly kind: 'accept-files'; readonly files: readonly FileRef[] }
  /** no result has this value any more: its files are not fetched further, and no event follows */
  | { readonly kind: 'stop-fetch'; readonly jobId: string; readonly chunk: number; readonly value: string }
  /** shows the app's result checker one result, or two */
  | {
      readonly kind: 'check-results'
      readonly jobId: string
      readonly chunk: number
      readonly results: readonly ResultToCheck[]
    }
  /** reads these chunks from the store; `paid-read` follows */
  | { readonly kind: 'read-paid'; readonly jobId: string; readonly chunks: readonly number[] }
  | { readonly kind: 'assemble'; readonly jobId: string }
  /** copies the output to the job's destination */
  | { readonly kind: 'deliver'; readonly jobId: string }
  /** stops every effect of the job that is still running */
  | { readonly kind: 'stop'; readonly jobId: string }
  /** makes the receipt of an ended job; `receipt-made` follows */
  | { readonly kind: 'make-receipt'; readonly jobId: string }
  /** deletes what nothing needs any more: what is left of removed and ended jobs, and of uploads */
  | { readonly kind: 'tidy' }
  | {
      readonly kind: 'log'
      readonly attempt: AttemptId
      readonly worker: string
      readonly stream: string
      readonly text: string
    }
  | { readonly kind: 'changed'; readonly jobId: string }
  /** there is a later start of this coordinator: this one must end */
  | { readonly kind: 'superseded'; readonly incarnation: number; readonly worker: string }
  /** older entries may be archived */
  | { readonly kind: 'checkpointed'; readonly seq: number }
  | LogNote
