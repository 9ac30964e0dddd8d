import type { JobAccess } from '../coordinator/access/jobs.ts'
import type { AbortAfter } from '../model/job.ts'

type Listing = 'ids' | 'has' | 'get' | 'summary' | 'entered' | 'running' | 'readinessAfter'
type Details = 'explain' | 'chunk' | 'attempts' | 'profile' | 'changes' | 'log' | 'files'

/** The jobs of one kind, partitioned or command. `JobList.sourceOf` finds the source of a job. */
export interface JobSource extends Pick<JobAccess, Listing | Details> {
  readonly abort: (id: string, user: string, after?: AbortAfter) => Promise<unknown>
  readonly setPaused: (id: string, isPaused: boolean, user: string) => Promise<void>
  readonly remove: (id: string) => Promise<unknown>
}
