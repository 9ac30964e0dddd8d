// Separate from the schemas, so that clients need not load those.
import { toString } from 'uint8arrays/to-string'

export const JOB_ID_PATTERN = /^j-[a-z2-7]{16}$/

/** A new job id: `j-` and 80 random bits in base 32. */
export function newJobId(random: { readonly bytes: (length: number) => Uint8Array }): string {
  return 'j-' + toString(random.bytes(10), 'base32')
}

/** TASK_ID of apps. All attempts of a chunk have the same, so that an app may write it into its result. */
export function chunkTaskId(id: { readonly jobId: string; readonly chunk: number }): string {
  return `t-${id.jobId.slice(2)}-${id.chunk}`
}
