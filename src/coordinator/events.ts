import type { EntryPosition } from '../ledger/journal-entry.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { Verdict } from '../model/block.ts'
import type { DirectView } from '../model/direct.ts'
import type { FileRef } from '../model/files.ts'
import type { Assembly, JobError, JobSettings, AbortAfter } from '../model/job.ts'
import type { ChunkRef } from '../model/pending-hash.ts'
import type { Readiness } from '../model/pipeline.ts'
import type { Reason } from '../model/reasons.ts'
import type { ObstacleCounts } from '../model/reuse.ts'
import type { BlobRef } from '../model/services.ts'
import type { AttemptId, FailureClass, Usage } from '../model/task.ts'
import type { ReplacementApp } from './job-app.ts'
import type { Chunk, JobRecord } from './job-state.ts'
import type { Turn } from './turn.ts'
import type { Comparison } from '../model/comparison.ts'
import type { CoverageKind } from '../model/coverage.ts'
import type { FeedEntry } from './tables.ts'
import type { NodeEvent } from '../kernel/turn.ts'
import type { OpenInvitation } from '../model/admission.ts'

/** All inputs of the coordinator core. */
export type CoordinatorEvent =
  | { readonly kind: 'start' }
  | NodeEvent
  /** a revealed result's content is in transit; `message` or `reveal-lost` follows */
  | { readonly kind: 'reveal-coming'; readonly peer: string; readonly attempt: AttemptId }
  /** the transfer failed, which cannot be attributed to the worker */
  | { readonly kind: 'reveal-lost'; readonly peer: string; readonly attempt: AttemptId }
  | { readonly kind: 'submit'; readonly record: JobRecord }
  /** news of the predecessors of a waiting job */
  | { readonly kind: 'predecessors'; readonly jobId: string; readonly readiness: Readiness }
  | ({ readonly kind: 'input-fetched'; readonly jobId: string } & FetchedInput)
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
      /** how many revisions the job had when `task` was made */
      readonly revisions?: number
      /** set if the job reuses results */
      readonly notReused?: ObstacleCounts | undefined
      readonly usualBytes?: number
      readonly warnings?: readonly string[]
    }
  /** results of an earlier job for some of those chunks; comes before `partitioned` */
  | { readonly kind: 'reused'; readonly jobId: string; readonly run: number; readonly results: readonly ReusedResult[] }
  | ChunkIngested
  | { readonly kind: 'source-hashed'; readonly jobId: string; readonly files: readonly FileRef[] }
  | { readonly kind: 'step-failed'; readonly jobId: string; readonly error: JobError }
  | { readonly kind: 'reference-done'; readonly attempt: AttemptId; readonly outcome: ReferenceOutcome }
  | CheckpointFetched
  | ResultsHeld
  | ResultsStored
  | ResultsChecked
  | ClaimChecked
  | { readonly kind: 'paid-read'; readonly jobId: string; readonly read: readonly Chunk[] }
  | {
      readonly kind: 'assembled'
      readonly jobId: string
      readonly outputs: number
      /** see `JobRecord.keptBytes` */
      readonly resultBytes?: number
      readonly warnings?: readonly string[]
    }
  | { readonly kind: 'destination-checked'; readonly jobId: string; readonly warnings: readonly string[] }
  /** the output is at the job's destination */
  | { readonly kind: 'delivered'; readonly jobId: string }
  /** the receipt for the run that finished at `endedAt` is stored */
  | { readonly kind: 'receipt-made'; readonly jobId: string; readonly endedAt: number; readonly receipt: BlobRef }
  | JobControl
  | { readonly kind: 'add'; readonly jobId: string; readonly inputs: readonly ChunkRef[] }
  | { readonly kind: 'consume'; readonly jobId: string; readonly cursor: number }
  | ConsumedEvents
  | { readonly kind: 'remove'; readonly jobId: string }
  /** the disk is filling up, and this much should be freed */
  | { readonly kind: 'free-space'; readonly bytes: number }
  /** the owner marks or unmarks an own worker, or a machine redeemed a join code and reports its name */
  | { readonly kind: 'own-machine'; readonly peer: string; readonly isOwn: boolean; readonly name?: string }
  | { readonly kind: 'vouch'; readonly peer: string; readonly isVouched: boolean }
  /** the operator stops or resumes scheduling on a worker; `immediately` recalls its leases */
  | { readonly kind: 'dismiss'; readonly peer: string; readonly isDismissed: boolean; readonly immediately?: boolean }
  /** what the public page offers to volunteers from now on */
  | { readonly kind: 'admit'; readonly peer: string }
  | { readonly kind: 'invitations'; readonly open: readonly OpenInvitation[] }
  | { readonly kind: 'pardon'; readonly peer: string }
  /** programs installed on this machine, for apps that need them */
  | { readonly kind: 'tools'; readonly tools: MachineTools }
  /** a job waits for a fault on the coordinator's side to pass; without `why`, it has passed */
  | { readonly kind: 'job-waits'; readonly jobId: string; readonly why: Reason | undefined }
  /** whether the coordinator's disk is too full for results */
  | { readonly kind: 'disk'; readonly isFull: boolean }
  | { readonly kind: 'pool-notices'; readonly notices: ReadonlyMap<string, string> }
  /** the operator funds a user's account, units */
  | {
      readonly kind: 'top-up'
      readonly user: string
      readonly amount: bigint
      readonly key?: string
      readonly note?: string
    }
  /** the operator lets a user spend a worker's earnings; no user unlinks the worker */
  | { readonly kind: 'link-worker'; readonly worker: string; readonly user?: string }
  /** the operator sets or removes a user's monthly limit, units */
  | { readonly kind: 'limit-user'; readonly user: string; readonly limit?: bigint }
  /** a request to the extension */
  | { readonly kind: 'transaction'; readonly apply: (turn: Turn) => void }
  | { readonly kind: 'adopt-receipts' }
  | { readonly kind: 'checkpoint' }
  /** the archive has all ledger entries up to this one */
  | { readonly kind: 'archived'; readonly upTo: EntryPosition }

/** The input of a job's data source, downloaded or only listed. */
export interface FetchedInput {
  readonly files: readonly FileRef[]
  readonly direct?: DirectView
  /** see `JobRecord.dataPathNotice` */
  readonly notice?: string
  readonly warnings?: readonly string[]
}

export interface ChunkIngested {
  readonly kind: 'chunk-ingested'
  readonly jobId: string
  readonly index: number
  readonly sha256: string
  /** a retry may find an object changed since it was listed */
  readonly size?: number
}

export interface ReusedResult extends Required<Pick<Chunk, 'index' | 'value' | 'risk' | 'reused'>> {
  readonly files: readonly FileRef[]
  /** how the earlier job has checked it */
  readonly coverage?: CoverageKind
}

export interface SettingsUpdate {
  readonly settings: JobSettings
  /** the stored task spec with these settings; absent until the job is partitioned */
  readonly task?: BlobRef | undefined
  /** the coordinator raises the memory limit by itself; see memory-growth.ts */
  readonly isGrowth?: true
}

/** A user's request about a job; by default that of its owner. */
export type JobControl = { readonly jobId: string; readonly user?: string | undefined } & (
  | { readonly kind: 'pause' | 'resume' | 'close' }
  /** without `after`, the job ends in this turn */
  | { readonly kind: 'abort'; readonly after?: AbortAfter | undefined }
  | { readonly kind: 'finish'; readonly after?: AbortAfter | undefined }
  /** `replacement` runs the chunks that have not begun */
  | { readonly kind: 'update'; readonly update: SettingsUpdate; readonly replacement?: ReplacementApp }
  | {
      readonly kind: 'retry'
      /** runs the remaining chunks */
      readonly replacement?: ReplacementApp
      readonly assembly?: Assembly
      readonly update?: SettingsUpdate
    }
)

/** The outcome of the effect `read-consumed`. */
export interface ConsumedEvents {
  readonly kind: 'consumed-read'
  readonly jobId: string
  /** the job's first event at the time */
  readonly from: number
  readonly entries: readonly (readonly [position: number, FeedEntry])[]
  /** all of its decided batches */
  readonly batches: readonly { readonly id: string; readonly chunks: readonly number[] }[]
}

/** The outcome of the effect `check-claim`. */
export interface ClaimChecked {
  readonly kind: 'claim-checked'
  readonly agrees: boolean
  /** why the results could not be compared */
  readonly text?: string
}

/** An own worker's checkpoint is stored here. */
export interface CheckpointFetched {
  readonly kind: 'checkpoint-fetched'
  readonly jobId: string
  readonly attempt: AttemptId
  readonly content: BlobRef
  /** that attempt's run time up to it */
  readonly ranMs: number
}

/** Whether a fetch from these workers is blocked because their host has exhausted its disk quota. */
export interface ResultsHeld {
  readonly kind: 'results-held'
  readonly jobId: string
  readonly chunk: number
  readonly from: readonly string[]
  readonly isHeld: boolean
}

/** A result's files were stored, or the listed workers failed to deliver them. */
export interface ResultsStored {
  readonly kind: 'results-stored'
  readonly jobId: string
  readonly chunk: number
  /** identifies the result, as the chunk's value may have changed since */
  readonly value: string
  readonly stored: boolean
  readonly unavailableAt: readonly string[]
}

/** A result checker's response. It has no verdict if the checker could not be run, which is not the app's fault. */
export interface ResultsChecked {
  readonly kind: 'results-checked'
  readonly jobId: string
  readonly chunk: number
  readonly values: readonly string[]
  readonly verdict?: Verdict
  /** from the built-in comparator */
  readonly comparison?: Comparison
  /** explains a missing or `failed` verdict */
  readonly text?: string
  /** workers that failed to deliver their result files */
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
