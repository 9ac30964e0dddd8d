import type { FlagSetting, JobConfig } from '../../model/job-settings.ts'

/** What a job is and how it runs. */
export interface JobOptions extends Readonly<Partial<Pick<JobConfig, Exclude<FlagSetting, 'memoryMiB'>>>> {
  readonly app?: string
  readonly partitioner?: string
  readonly assembler?: string
  readonly template?: string
  readonly input?: string
  /** jobs that must complete first */
  readonly after?: readonly string[]
  /** the job whose results are taken over */
  readonly reuse?: string
  readonly hidden?: boolean
  /** SLOT=SOURCE */
  readonly asset?: readonly string[]
  readonly shareAssets?: boolean
  /** the stored secret for an input or output URL */
  readonly secret?: string
  readonly outSecret?: string
  /** output directory, or a URL that the coordinator writes to */
  readonly out?: string
  /** whose result `out` holds, for jobs that may replace each other's; default: the job's id */
  readonly resultOwner?: string | undefined
  /** data directory of the coordinator, used to look up stored templates */
  readonly data?: string
  /** the job runs on a temporary local cluster instead of that coordinator */
  readonly runsHere?: boolean
  readonly param?: readonly string[]
  readonly name?: string
  /** MiB */
  readonly memory?: number
}
