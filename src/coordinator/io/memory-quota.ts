import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { HEAP_BYTES } from '../../util/heap.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'

/** Limit on input files and chunks across a member's jobs. They stay in memory until the job is done. */
const MAX_PARTS = LIMITS.memberFilesAndChunks

/** Memory per file or chunk. */
const PART_BYTES = 300

/** Memory for all members' files and chunks. The rest of their job data gets the same amount again. */
export const SHARED_BYTES = HEAP_BYTES * LIMITS.memberHeapShare

/**
 * Limits a user to half the memory that the others leave free. A few users within their own quotas could otherwise
 * exhaust memory, again at every restart.
 * @throws NS_E_TOO_LARGE
 */
export function requireMemoryShare(ownBytes: number, othersBytes: number, sharedBytes: number): void {
  if (ownBytes <= Math.max(LIMITS.memberGuaranteedBytes, (sharedBytes - othersBytes) / 2)) return
  throw new NightshiftError('NS_E_TOO_LARGE', 'the coordinator has no memory left for this user', {
    remedy: 'delete jobs, or ask an administrator to delete those of others or to give the coordinator more memory'
  })
}

/** Path characters that use as much memory as one short-path entry. */
const CHARS_PER_PART = 128

interface File {
  readonly path: string
}
const counted = new WeakMap<readonly File[], number>()

/** Memory use of a file list, in short-path entries. */
export function partsIn(files: readonly File[]): number {
  return counted.getOrInsertComputed(files, () =>
    files.reduce((sum, { path }) => sum + Math.ceil(path.length / CHARS_PER_PART), 0)
  )
}

/**
 * Call as a job gains input files or chunks.
 * @param parts its count so far
 * @throws NS_E_TOO_LARGE if the user's jobs together exceed the quota
 */
export function requireJobQuota(
  { jobs, config }: CoordinatorState,
  { record }: Job,
  parts: number,
  sharedBytes = SHARED_BYTES
): void {
  const { id, user } = record
  if (user === config.user) return
  let [own, others] = [parts, 0]
  for (const { record: other, chunks } of jobs.values()) {
    if (other.user === config.user || other.id === id) continue
    const count = partsIn(other.spec.source) + Math.max(0, chunks.length - (other.open?.released ?? 0))
    if (other.user === user) own += count
    else others += count
  }
  if (own <= MAX_PARTS) return requireMemoryShare(own * PART_BYTES, others * PART_BYTES, sharedBytes)
  throw new NightshiftError(
    'NS_E_TOO_LARGE',
    `the jobs of ${user} have more than ${MAX_PARTS} files and chunks together`,
    { remedy: 'run it again when others are done, delete failed ones, or choose larger chunks' }
  )
}
