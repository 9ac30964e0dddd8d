import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { HEAP_BYTES } from '../../util/heap.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'

/** Input files and chunks in all jobs of one user but the owner. They are in memory until a job is done. */
const MOST = LIMITS.memberFilesAndChunks

/** What one of them takes, bytes. */
const PART_BYTES = 300

/** Memory for the files and chunks of all users but the owner, and as much again for the rest of their jobs, bytes. */
export const SHARED_BYTES = HEAP_BYTES * LIMITS.memberHeapShare
/** What each may have whatever the others take, so that small jobs always run. */
const LEAST_BYTES = 4 * 1024 * 1024

/**
 * A few users who are each within their own limits would fill the memory, and again at each start. So one may have half
 * of what the others have left.
 * @throws NS_E_TOO_LARGE
 */
export function requireShare(ownBytes: number, othersBytes: number, sharedBytes: number): void {
  if (ownBytes <= Math.max(LEAST_BYTES, (sharedBytes - othersBytes) / 2)) return
  throw new NightshiftError('NS_E_TOO_LARGE', 'the coordinator has no memory left for so much of one user', {
    remedy: 'delete jobs, or ask an administrator to delete those of others or to give the coordinator more memory'
  })
}

/** Characters of a path that take as much as a file with a short one. */
const CHARS_OF_ONE = 128

interface File {
  readonly path: string
}
const counted = new WeakMap<readonly File[], number>()

/** How many files with short paths take as much memory as these. */
export function partsIn(files: readonly File[]): number {
  const parts = counted.get(files) ?? files.reduce((sum, { path }) => sum + Math.ceil(path.length / CHARS_OF_ONE), 0)
  counted.set(files, parts)
  return parts
}

/**
 * To be called while a job gets its input files, or its chunks.
 * @param parts how many it has so far
 * @throws NS_E_TOO_LARGE when that is more than its user may have besides the other jobs
 */
export function requireRoom(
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
    const count = partsIn(other.spec.source) + chunks.length
    if (other.user === user) own += count
    else others += count
  }
  if (own <= MOST) return requireShare(own * PART_BYTES, others * PART_BYTES, sharedBytes)
  throw new NightshiftError('NS_E_TOO_LARGE', `the jobs of ${user} have more than ${MOST} files and chunks together`, {
    remedy: 'run it again when others are done, delete failed ones, or choose larger chunks'
  })
}
