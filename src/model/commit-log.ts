// The commit log of a command job lists the files that its client has committed. The client appends JSON lines to it,
// and the coordinator serves the job's results from the files that it names, so their content is stored only once.

/** A regular file, as a commit left it. */
export interface CommittedFile {
  /** absolute */
  readonly path: string
  readonly size: number
  readonly modifiedMs: number
  /** its ctime, which no program can set back; absent if the file had changed before it was logged */
  readonly changedMs?: number | undefined
  /** absent for a large file, which the coordinator hashes when it is first asked for */
  readonly sha256?: string | undefined
}

export interface CommittedOutcome {
  /** identifies the command and its standard input */
  readonly key: string
  readonly hasFailed: boolean
  readonly tries: number
  readonly machine?: string | undefined
}

export interface CommitLine {
  readonly type: 'commit'
  readonly seq: number
  /** replaces all that is logged of the command; absent where a shared file was written at the end of the job */
  readonly outcome?: CommittedOutcome | undefined
  readonly files: readonly CommittedFile[]
  readonly removed?: readonly string[] | undefined
  /** an earlier run may have logged this already, with hashes */
  readonly isRepeated?: true | undefined
}

export type CommitLogLine =
  /** `process` is the client's process mark */
  | { readonly type: 'opened'; readonly cwd: string; readonly process: string }
  | CommitLine
  /** not complete if writes are left for a later run; `succeeded` includes commands that an earlier job committed */
  | { readonly type: 'closed'; readonly isComplete: boolean; readonly succeeded?: number | undefined }
  /** added by the coordinator */
  | { readonly type: 'hashed'; readonly file: CommittedFile }
