import { findCoordinator } from '../../sdk/client/connect.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job.ts'
import { jobEnded } from '../../model/states.ts'
import { counted } from '../../model/labels.ts'
import { type CommandOptions, printResult } from '../output.ts'

interface RemoveCommand extends CommandOptions {
  /** milliseconds since the end of a job */
  readonly olderThan?: number
  readonly state?: 'completed' | 'failed' | 'cancelled'
  /** owner of the jobs, when selecting by filter */
  readonly user?: string
}

/** `nightshift job remove`: removes the given jobs, or all finished jobs that match the filters. */
export async function removeJobs(ids: readonly string[], command: RemoveCommand): Promise<void> {
  const { olderThan, state, data, output } = command
  const hasFilter = olderThan !== undefined || state !== undefined
  if (hasFilter === ids.length > 0)
    throw new NightshiftError(
      'NS_E_USAGE',
      hasFilter ? 'jobs are removed by id or by filter, not both' : 'no job is named',
      { remedy: 'write job remove ID…, or job remove --older-than 30d, or job remove --state failed' }
    )
  const client = await findCoordinator(data)
  const owner = hasFilter ? (command.user ?? (await client.get<{ user: { id: string } }>('/v1/auth/user')).user.id) : ''
  const chosen = hasFilter ? (await client.jobs.list()).filter(matchesFilter) : []
  const removed: string[] = []
  for (const name of hasFilter ? chosen.map(job => job.id) : ids) {
    const { id } = await client.jobs.get(name)
    await client.jobs.remove(id)
    removed.push(id)
  }
  printResult(
    output,
    { removed },
    removed.length === 0
      ? 'no finished job matches'
      : `${counted(removed.length, 'job')} removed, with output and logs: ${removed.join(', ')}`
  )

  function matchesFilter(job: JobView): boolean {
    return (
      job.user === owner &&
      jobEnded(job.state) &&
      (state === undefined || job.state.toLowerCase() === state) &&
      Date.now() - (job.endedAt ?? Date.now()) >= (olderThan ?? 0)
    )
  }
}
