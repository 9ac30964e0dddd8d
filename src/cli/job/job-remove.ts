import { findCoordinator } from '../../sdk/client/connect.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { type CommandOptions, printResult } from '../output.ts'
import { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { JobView } from '../../model/job-view.ts'
import { jobEnded } from '../../model/states.ts'

/** `nightshift job remove`: removes the given jobs, or all finished jobs that match the filters. */
export async function removeJobs(ids: readonly string[], command: CommandOptions & EndedJobFilter): Promise<void> {
  const { olderThan, state, data, output } = command
  const hasFilter = olderThan !== undefined || state !== undefined
  if (hasFilter === ids.length > 0)
    throw new NightshiftError(
      'NS_E_USAGE',
      hasFilter ? 'jobs are removed by id or by filter, not both' : 'no job is named',
      { remedy: 'write job remove ID…, or job remove --older-than 30d, or job remove --state failed' }
    )
  const client = await findCoordinator(data)
  const removed: string[] = []
  for (const name of hasFilter ? await endedJobIds(client, command) : ids) {
    const { id } = await client.jobs.get(name)
    await client.jobs.remove(id)
    removed.push(id)
  }
  for (const id of removed) {
    const local = JobDirectory.find(id)
    if (local?.isUnfinished === false && !local.isRunning) local.remove()
  }
  printResult(
    output,
    { removed },
    removed.length === 0
      ? 'no finished job matches'
      : `${counted(removed.length, 'job')} removed, with output and logs: ${removed.join(', ')}`
  )
}

interface EndedJobFilter {
  /** milliseconds since the end of a job */
  readonly olderThan?: number
  readonly state?: 'completed' | 'failed' | 'cancelled'
  /** owner of the jobs; default: the caller */
  readonly user?: string
}

async function endedJobIds(client: Nightshift, { olderThan, state, user }: EndedJobFilter): Promise<string[]> {
  const owner = user ?? (await client.get<{ user: { id: string } }>('/v1/auth/user')).user.id
  const matches = (job: JobView): boolean =>
    job.user === owner &&
    jobEnded(job.state) &&
    (state === undefined || job.state.toLowerCase() === state) &&
    Date.now() - (job.endedAt ?? Date.now()) >= (olderThan ?? 0)
  return (await client.jobs.list()).filter(matches).map(job => job.id)
}
