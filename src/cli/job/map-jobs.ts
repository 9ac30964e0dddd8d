import { asNightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { EXIT } from '../output.ts'

/** Whether the job's output goes to its directory, and not to the terminal or file that it was started with. */
export function hasRecording(job: JobDirectory): boolean {
  return job.record.isDetached || job.has('output')
}

/** The coordinator's view of a `map` job. Undefined if that is stopped, or was started for this job alone. */
export async function findMapJob(job: JobDirectory, data: string | undefined): Promise<JobView | undefined> {
  try {
    return await (await findCoordinator(data)).jobs.get(job.id)
  } catch (error) {
    if (['NS_E_NO_COORDINATOR', 'NS_E_JOB_UNKNOWN'].includes(asNightshiftError(error).code)) return undefined
    throw error
  }
}

/** What the directory of a job that has ended tells about it. */
export function endedMapJob(job: JobDirectory): Pick<JobView, 'id' | 'state'> {
  const unfinished = job.has('abort') ? 'CANCELLED' : 'FAILED'
  return { id: job.id, state: job.exitCode === EXIT.done ? 'COMPLETED' : unfinished }
}
