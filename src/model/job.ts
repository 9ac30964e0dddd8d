import { type Static, Type } from '@sinclair/typebox'
import { type Block, type BlockKind, type DataLocation, DataLocationSchema, JobParams } from './block.ts'
import { closed, type FileRef, FileRefSchema } from './files.ts'
import { LIMITS } from './limits.ts'
import type { Image } from './machine.ts'
import type { Advice, Reason } from './reasons.ts'
import type { BlobRef } from './services.ts'
import type { JobState } from './states.ts'
import { type CHANGEABLE_SETTINGS, type JobConfig, JobConfigSchema, type REVISED_SETTINGS } from './job-settings.ts'
import { ASSET_REQUEST, type AssetRequest } from './asset.ts'

export type JobSettings = Partial<Pick<JobConfig, (typeof CHANGEABLE_SETTINGS)[number]>>

/** What runs the chunks that have not begun. */
export interface AppChange extends AssetRequest {
  readonly app?: string | undefined
}
export type JobUpdate = JobSettings & AppChange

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
    ...ASSET_REQUEST,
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
  /** why the chunk that it names has failed, such as EXIT_NONZERO */
  readonly reasonCode?: string
  /** the option in `remedy` that raises the limit which that chunk has exceeded, such as "--memory 512M" */
  readonly limitOption?: string
}

export interface JobWarning extends Advice {
  /** the owner can still act on it, so clients show it at once */
  readonly isUrgent?: true
}

/** The little that lists and pipelines need of a job, which is cheaper than a view. */
export interface JobSummary {
  readonly user: string
  readonly state: JobState
  readonly createdAt: number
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
