import type { JobSettings } from '../../model/job.ts'

/** What a job is and how it runs. */
export interface JobOptions extends Pick<JobSettings, 'compare' | 'determinism' | 'distrust'> {
  readonly app?: string
  readonly partitioner?: string
  readonly assembler?: string
  readonly template?: string
  readonly input?: string
  /** jobs that must complete first */
  readonly after?: readonly string[]
  /** the job whose results are taken over */
  readonly reuse?: string
  readonly seed?: number
  readonly hidden?: boolean
  /** the stored secret for an input or output URL */
  readonly secret?: string
  readonly outSecret?: string
  /** output directory, or a URL that the coordinator writes to */
  readonly out?: string
  /** data directory of the coordinator, used to look up stored templates */
  readonly data?: string
  /** the job runs on a temporary local cluster instead of that coordinator */
  readonly runsHere?: boolean
  readonly param?: readonly string[]
  readonly name?: string
  readonly replicas?: number
  readonly confidence?: number
  readonly tolerance?: number
  readonly trust?: string
  readonly retries?: number
  readonly taskTimeout?: number
  readonly jobTimeout?: number
  /** MiB */
  readonly memory?: number
  readonly budget?: string
  readonly maxPrice?: string
  readonly estimate?: number
  readonly priority?: number
  readonly allowWasm?: boolean
  readonly allowPartial?: boolean
  /** leave the data in its buckets */
  readonly direct?: boolean
}
