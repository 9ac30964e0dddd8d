import { type Static, Type } from '@sinclair/typebox'
import { type Block, type BlockKind, type DataLocation, DataLocationSchema, JobParams } from './block.ts'
import { closed, type FileRef, FileRefSchema } from './files.ts'
import { LIMITS } from './limits.ts'
import type { Image } from './machine.ts'
import type { Advice, Reason } from './reasons.ts'
import type { BlobRef } from './services.ts'
import type { JobState } from './states.ts'
import type { LostTime } from './lost-time.ts'
import type { HistoryEntry } from './job-history.ts'
import { type CHANGEABLE_SETTINGS, type JobConfig, JobConfigSchema, type REVISED_SETTINGS } from './job-settings.ts'
import type { ReuseView } from './reuse.ts'
import type { DirectView } from './direct.ts'
import type { Coverage, VolunteerShare } from './coverage.ts'
import type { AcceptedDifference, Dispute } from './comparison.ts'
import type { OpenJobView } from './open-job.ts'
import type { ChunkRange } from './partial-result.ts'

export type JobSettings = Partial<Pick<JobConfig, (typeof CHANGEABLE_SETTINGS)[number]>>

/** `app` runs the chunks that have not begun. */
export type JobUpdate = JobSettings & { readonly app?: string }

/** Settings that a job had until a user changed them. */
export interface Revision extends Pick<JobConfig, (typeof REVISED_SETTINGS)[number]> {
  readonly until: number
  /** hash of the task specification that workers got then, which contains the limits */
  readonly specHash?: string
}

/** Name of a built-in engine, tag of a block, or `sha256:<hash>` of a pushed block. */
const BlockName = Type.String({ minLength: 1, maxLength: 160 })

/** The id of a job, or a unique prefix of it. */
export const JobName = Type.String({ minLength: 1, maxLength: 64 })
export const Predecessors = Type.Array(JobName, {
  maxItems: LIMITS.predecessors,
  description: 'jobs of yours that must complete before this one starts'
})

/** A job as its submitter sends it. */
export const SubmissionSchema = Type.Object(
  {
    name: Type.String({ minLength: 1, maxLength: 200 }),
    description: Type.String({ maxLength: 4096, default: '' }),
    app: BlockName,
    partitioner: Type.String({ minLength: 1, maxLength: 160, default: 'passthrough' }),
    assembler: Type.String({ minLength: 1, maxLength: 160, default: 'passthrough' }),
    params: JobParams,
    /** input files, uploaded before as blobs; without any there is one empty input */
    source: Type.Array(FileRefSchema, { maxItems: 100_000, default: [] }),
    /** remote input, instead of `source` */
    dataSource: Type.Optional(DataLocationSchema),
    /** remote output location */
    dataDestination: Type.Optional(DataLocationSchema),
    after: Type.Optional(Type.Unsafe<readonly string[]>(Predecessors)),
    /** the one of `after` whose output is the input, instead of `source` */
    inputFrom: Type.Optional(JobName),
    /** an ended job of the same user, whose results are taken over where they still hold */
    resultsFrom: Type.Optional(JobName),
    config: JobConfigSchema
  },
  closed
)
export type Submission = Static<typeof SubmissionSchema>

/** An engine of a job: built in, or a block. */
export type EngineChoice = { readonly builtin: string } | { readonly block: Block }

export function isBuiltin(engine: EngineChoice | undefined, name: string): boolean {
  return engine !== undefined && 'builtin' in engine && engine.builtin === name
}

/** An assembler with its validated parameters. */
export interface Assembly {
  readonly assembler: EngineChoice
  readonly params: JobSpec['params']['assembler']
}

/** Assembler changes for a retry. */
export interface AssemblyChange {
  /** a built-in assembler that replaces the job's, and does not inherit its parameters */
  readonly assembler?: string
  /** merged into the job's parameters; null restores a default */
  readonly params?: { readonly assembler?: JobSpec['params']['assembler'] }
}

/** An app that ran some of a job's chunks before a fixed version replaced it. */
export interface EarlierApp {
  readonly app: Block
  readonly params: JobSpec['params']['app']
  /** its container image, by its hash */
  readonly images?: JobSpec['images']
  /** if it was replaced while the job ran: the task spec and the revision under which its begun chunks go on */
  readonly last?: { readonly task: BlobRef; readonly revision: number }
}

/** An accepted job: names are resolved, and parameters validated and complete. */
export interface JobSpec {
  readonly name: string
  readonly description: string
  readonly app: Block
  readonly partitioner: EngineChoice
  readonly assembler: EngineChoice
  readonly params: Readonly<Record<BlockKind, Readonly<Record<string, unknown>>>>
  /** the input. Files of `dataSource` or `inputFrom` are added here when they have been fetched */
  readonly source: readonly FileRef[]
  readonly dataSource?: DataLocation
  readonly dataDestination?: DataLocation
  /** ids of the jobs that must complete first */
  readonly after?: readonly string[]
  /** the one of them whose output is the input */
  readonly inputFrom?: string
  /** the job whose results it takes over, with the seed of that job's chunks */
  readonly reuse?: { readonly job: string; readonly seed: string }
  readonly config: JobConfig
  /** two reference runs of a `map` differed only in standard error, so that stream is not compared */
  readonly ignoresStderr?: true
  /** images of the blocks that run in containers, by block hash; pinned when the job was accepted */
  readonly images?: Readonly<Record<string, Image>>
  /** replaced apps whose chunks were kept, oldest first; chunks refer to them by index */
  readonly earlier?: readonly EarlierApp[]
  /** oldest first; attempts refer to them by index, and the index after the last means `config` */
  readonly revisions?: readonly Revision[]
}

export interface JobError {
  readonly code: string
  readonly message: string
  readonly remedy?: string
  /** why the chunk that it names has failed, such as EXIT_NONZERO; absent before 0.7 */
  readonly reasonCode?: string
  /** the option in `remedy` that raises the limit which that chunk has exceeded, such as "--memory 512M" */
  readonly limitOption?: string
}

export interface JobWarning extends Advice {
  /** the owner can still act on it, so clients show it at once */
  readonly isUrgent?: true
}

export interface JobChecks {
  /** closed batches of single results */
  readonly batches: number
  /** results of batches that were run again */
  readonly audits: number
  /** results that were revoked because another one of their worker was wrong */
  readonly revoked: number
  /** chunks with more than one result */
  readonly comparisons: number
  /** comparisons in which the reference run agreed with none of several workers */
  readonly disagreements: number
  /** results of the owner's own machines that a reference run contradicted */
  readonly ownDiffered?: number
}

interface VerificationView {
  /** percent: the share of correct results that the job promises in the long run */
  readonly confidence: number
  /** only a sample of proven workers' results is checked */
  readonly isSampled?: true
  readonly trust: string
  readonly checks: JobChecks
  /** what was checked in this job; absent before any result, and in jobs of earlier releases */
  readonly coverage?: Coverage
  /** the latest results that differed, where they were compared by content */
  readonly differences?: readonly Dispute[]
  readonly tolerance?: number
  /** the largest difference between two results that counted as equal */
  readonly largestAccepted?: AcceptedDifference
  readonly volunteers?: VolunteerShare
  /** the files that are not compared, and the parts of others that differed and that the comparator leaves out */
  readonly unverifiedParts?: readonly string[]
  /** the globs of `check` that no result has matched so far */
  readonly unmatchedChecks?: readonly string[]
  /** chunks whose differing results the rules made equal to those of other chunks */
  readonly blindChunks?: number
  /** long-run mean percentage of correct results, and no bound for this job; 0 for a non-deterministic app */
  readonly achieved?: number
  /** the app's checker cannot prove a result right, so there is no `achieved` */
  readonly plausibleOnly?: true
  /** executions per accepted result so far */
  readonly overhead: number
  /** the app proved non-deterministic: two runs of one chunk on the coordinator differed */
  readonly suspect: boolean
}

/** How much of its data a step of the coordinator has read: fetching, partitioning, assembling or delivering. */
export interface StepView {
  readonly bytes: number
  readonly total: number
  readonly bytesPerSecond: number
}

export interface LeftOutChunks {
  readonly count: number
  /** the first of them; the job's partial results list all */
  readonly ranges: readonly ChunkRange[]
}

/** A job as the API and the CLI show it. */
export interface JobView {
  /** a job of `map` on the owner's machines: its chunks are commands, and it stores no results */
  readonly isCommandJob?: true
  readonly id: string
  /** who submitted it */
  readonly user: string
  readonly name: string
  readonly state: JobState
  /** why the job is stalled, or is still SUBMITTED */
  readonly reason?: Reason
  /** it starts nothing until it is resumed, and is STALLED where it would be RUNNING */
  readonly isPaused?: true
  /** it has ended, and `job retry` can continue it */
  readonly canRetry?: true
  /** the current values of what `job update` can change */
  readonly settings?: JobSettings
  /** what users have done to it since it was submitted, oldest first */
  readonly history?: readonly HistoryEntry[]
  /** ids of the jobs that it follows */
  readonly after?: readonly string[]
  /** the one of them whose output is its input */
  readonly inputFrom?: string
  readonly reuse?: ReuseView
  readonly open?: OpenJobView
  /** the chunk whose result `--until` has found */
  readonly found?: number
  /** the chunks that it was finished without */
  readonly leftOut?: LeftOutChunks
  /** the apps that `app` has replaced, oldest first */
  readonly earlierApps?: readonly string[]
  /** its data stays in its buckets; `writers` are the workers that may write to the destination */
  readonly direct?: DirectView
  readonly error?: JobError
  readonly createdAt: number
  readonly endedAt?: number
  /** when the job and its output are removed automatically */
  readonly removedAt?: number
  /** disk usage; only on request */
  readonly bytes?: number
  readonly app: string
  readonly partitioner: string
  readonly assembler: string
  readonly priority: number
  /** independent results that must agree, where the job fixed their number */
  readonly replicas?: number
  readonly verification: VerificationView
  readonly warnings: readonly string[]
  /** those of `warnings` that are urgent or suggest a command; absent if there are none, and before 0.7 */
  readonly warningDetails?: readonly JobWarning[]
  /** running time that had to be repeated, largest first; absent if there was none */
  readonly lost?: readonly LostTime[]
  readonly chunks: { readonly total: number; readonly done: number; readonly failed: number; readonly active: number }
  /** recently decided chunks per second */
  readonly rate: number
  /** time until the last result, rounded up; unset while it is not known */
  readonly etaMs?: number
  /** while the job is partitioned or assembled by a built-in engine */
  readonly step?: StepView
  /** ByteChips spent and owed so far */
  readonly cost: string
  /** nominal price of own workers' free work, ByteChips */
  readonly ownWork: string
  readonly budget: string
  /** attempts so far, with all replicas and retries */
  readonly executions: number
  readonly disputes: number
  readonly referenceRuns: number
  readonly strikes: number
  readonly outputs: number
  /** once the job has ended and the receipt is written */
  readonly receipt?: BlobRef
}

/** The little that lists and pipelines need of a job, which is cheaper than a view. */
export interface JobSummary extends Pick<JobView, 'user' | 'state' | 'createdAt'> {
  readonly reason?: Reason | undefined
  readonly endedAt?: number | undefined
  readonly after?: readonly string[] | undefined
}

/**
 * What an aborted job waits for before it ends.
 * - `results`: running tasks stop, and the results that suffice as they are get accepted and paid
 * - `checks`: finished results also get the further runs that they need
 * - `runs`: running tasks finish too
 */
export const ABORT_AFTER = ['results', 'checks', 'runs'] as const
export type AbortAfter = (typeof ABORT_AFTER)[number]
