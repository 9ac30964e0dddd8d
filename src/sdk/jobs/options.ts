/** What a job is and how it runs. */
export interface JobOptions {
  readonly app?: string
  readonly partitioner?: string
  readonly assembler?: string
  readonly template?: string
  readonly input?: string
  readonly hidden?: boolean
  /** the stored secret for an address given as input or output */
  readonly secret?: string
  readonly outSecret?: string
  /** where the output goes; to an address the coordinator writes it */
  readonly out?: string
  /** data folder of the coordinator, which may have the template */
  readonly data?: string
  /** the job runs on a cluster of this command, and not at that coordinator */
  readonly runsHere?: boolean
  readonly param?: readonly string[]
  readonly name?: string
  readonly replicas?: number
  readonly confidence?: number
  readonly trust?: string
  readonly retries?: number
  readonly taskTimeout?: number
  readonly jobTimeout?: number
  readonly budget?: string
  readonly maxPrice?: string
  readonly estimate?: number
  readonly priority?: number
  readonly allowWasm?: boolean
  readonly allowPartial?: boolean
}
