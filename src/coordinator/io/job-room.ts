import { NightshiftError } from '../../model/errors.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'

/** Input files and chunks in all jobs of one user but the owner. They are in memory until a job is done. */
const MOST = 2_000_000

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
export function requireRoom({ jobs, config }: CoordinatorState, { record }: Job, parts: number): void {
  const { id, user } = record
  if (user === config.user) return
  let all = parts
  for (const other of jobs.values())
    if (other.record.user === user && other.record.id !== id)
      all += partsIn(other.record.spec.source) + other.chunks.length
  if (all <= MOST) return
  throw new NightshiftError('NS_E_TOO_LARGE', `the jobs of ${user} have more than ${MOST} files and chunks together`, {
    remedy: 'run it again when others are done, delete failed ones, or choose larger chunks'
  })
}
