import type { EntryPlace } from '../billing/ledger/journal-entry.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { Verdict } from '../model/block.ts'
import type { FileRef } from '../model/files.ts'
import type { Assembly, JobError } from '../model/job.ts'
import type { ChunkRef } from '../model/pending-hash.ts'
import type { Reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import type { AttemptId, FailureClass, Usage } from '../model/task.ts'
import type { Message } from '../protocol/control.ts'
import type { MendedApp } from './job-app.ts'
import type { Chunk, JobRecord } from './job-state.ts'
import type { Turn } from './turn.ts'

/** Everything that can happen to a coordinator. */
export type CoordinatorEvent =
  | { readonly kind: 'start' }
  | { readonly kind: 'tick' }
  | { readonly kind: 'peer-up'; readonly peer: string; readonly role: string; readonly network?: string }
  | { readonly kind: 'peer-down'; readonly peer: string }
  | { readonly kind: 'message'; readonly peer: string; readonly message: Message }
  /** a result was shown, and its content is on its way; then follows `message` or `reveal-lost` */
  | { readonly kind: 'reveal-coming'; readonly peer: string; readonly attempt: AttemptId }
  /** its content could not be had, which cannot be shown to be its worker's fault */
  | { readonly kind: 'reveal-lost'; readonly peer: string; readonly attempt: AttemptId }
  | { readonly kind: 'submit'; readonly record: JobRecord }
  /** the files at the job's data source are here */
  | { readonly kind: 'input-fetched'; readonly jobId: string; readonly files: readonly FileRef[] }
  | {
      readonly kind: 'chunks'
      readonly jobId: string
      readonly run: number
      readonly first: number
      readonly inputs: readonly ChunkRef[]
    }
  | {
      readonly kind: 'partitioned'
      readonly jobId: string
      readonly run: number
      readonly task: BlobRef
      readonly usualBytes?: number
      readonly warnings?: readonly string[]
    }
  | { readonly kind: 'chunk-ingested'; readonly jobId: string; readonly index: number; readonly sha256: string }
  | { readonly kind: 'source-hashed'; readonly jobId: string; readonly files: readonly FileRef[] }
  | { readonly kind: 'step-failed'; readonly jobId: string; readonly error: JobError }
  | { readonly kind: 'reference-done'; readonly attempt: AttemptId; readonly outcome: ReferenceOutcome }
  | ResultsHeld
  | ResultsStored
  | ResultsChecked
  | { readonly kind: 'paid-read'; readonly jobId: string; readonly read: readonly Chunk[] }
  | {
      readonly kind: 'assembled'
      readonly jobId: string
      readonly outputs: number
      readonly warnings?: readonly string[]
    }
  /** the output is at the job's destination */
  | { readonly kind: 'delivered'; readonly jobId: string }
  /** the receipt of the job that ended then is stored */
  | { readonly kind: 'receipt-made'; readonly jobId: string; readonly endedAt: number; readonly receipt: BlobRef }
  | { readonly kind: 'abort'; readonly jobId: string }
  | { readonly kind: 'remove'; readonly jobId: string }
  | { readonly kind: 'retry'; readonly jobId: string; readonly mended?: MendedApp; readonly assembly?: Assembly }
  /** the owner says that a machine is theirs, or no longer; or it joined with a code, and says what it is called */
  | { readonly kind: 'own-machine'; readonly peer: string; readonly isOwn: boolean; readonly name?: string }
  /** the operator gives a machine no more work, or some again; `atOnce` takes away what it runs */
  | { readonly kind: 'dismiss'; readonly peer: string; readonly isDismissed: boolean; readonly atOnce?: boolean }
  /** which programs this machine has, for apps that call them */
  | { readonly kind: 'tools'; readonly tools: MachineTools }
  /** whether the disk of this coordinator has no room for results */
  | { readonly kind: 'disk'; readonly isFull: boolean }
  /** the operator adds money to a user's purse, units */
  | {
      readonly kind: 'top-up'
      readonly user: string
      readonly amount: bigint
      /** a request that is sent again with the same one adds nothing */
      readonly key?: string
      readonly note?: string
    }
  /** the operator lets a user spend here what a worker earns here; without a user, that ends */
  | { readonly kind: 'link-worker'; readonly worker: string; readonly user?: string }
  /** the operator says how much a user's jobs may cost in a month, units; without a limit, whatever the purse has */
  | { readonly kind: 'limit-user'; readonly user: string; readonly limit?: bigint }
  /** a request to the extension */
  | { readonly kind: 'transaction'; readonly apply: (turn: Turn) => void }
  | { readonly kind: 'adopt-receipts' }
  | { readonly kind: 'checkpoint' }
  /** the archive has all ledger entries up to this one */
  | { readonly kind: 'archived'; readonly upTo: EntryPlace }

/** Whether the files of these workers for a chunk wait, as their host has used its share of the disk. */
export interface ResultsHeld {
  readonly kind: 'results-held'
  readonly jobId: string
  readonly chunk: number
  readonly from: readonly string[]
  readonly isHeld: boolean
}

/** The files of a chunk's result are here, or these workers did not give theirs. */
export interface ResultsStored {
  readonly kind: 'results-stored'
  readonly jobId: string
  readonly chunk: number
  /** of the result: the chunk may have another one by now */
  readonly value: string
  readonly stored: boolean
  readonly unavailableAt: readonly string[]
}

/**
 * The answer of an app's result checker. There is no verdict when it could not be run, which is not the app's fault.
 */
export interface ResultsChecked {
  readonly kind: 'results-checked'
  readonly jobId: string
  readonly chunk: number
  readonly values: readonly string[]
  readonly verdict?: Verdict
  /** why there is no verdict, or only `failed` */
  readonly text?: string
  /** workers that did not give the files of their result */
  readonly unavailableAt: readonly string[]
}

export type ReferenceOutcome =
  | { readonly ok: true; readonly value: string; readonly files: readonly FileRef[]; readonly usage?: Usage }
  | {
      readonly ok: false
      readonly usage?: Usage
      readonly failureClass: FailureClass
      readonly reason: Reason
      readonly exitCode: number
      readonly stderrTail: string
    }
