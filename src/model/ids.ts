// Separate from the schemas, so that clients need not load those.

export const JOB_ID_PATTERN = /^j-[a-z2-7]{16}$/

/** TASK_ID of apps. All attempts of a chunk have the same, so that an app may write it into its result. */
export function chunkTaskId(id: { readonly jobId: string; readonly chunk: number }): string {
  return `t-${id.jobId.slice(2)}-${id.chunk}`
}
