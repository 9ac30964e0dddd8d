import { findCoordinator } from '../../sdk/client/connect.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { type CommandOptions, printResult } from '../output.ts'
import { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { type EndedJobFilter, endedJobIds, removeEach } from '../../sdk/jobs/remove-jobs.ts'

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
  const removed = await removeEach(client, hasFilter ? await endedJobIds(client, command) : ids)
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
