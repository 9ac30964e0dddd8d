import type { Block } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import { predecessorGone } from '../model/pipeline.ts'
import type { JobList } from './job-list.ts'
import type { User } from './records.ts'

/**
 * Returns the id of a job that a new one is to follow. It must exist already, so a chain has no cycle.
 * @param name its id or a unique prefix
 * @throws NS_E_JOB_UNKNOWN, NS_E_FORBIDDEN for a job that an administrator sees but does not own, NS_E_JOB_STATE
 */
export function resolvePredecessor(list: JobList, user: User, name: string): string {
  const { order, job } = list.get(user, name)
  const { id } = order
  if (order.user !== user.id)
    throw new NightshiftError('NS_E_FORBIDDEN', `job ${id} belongs to ${order.user}`, {
      remedy: 'a job can follow only jobs of the same user'
    })
  if (job === undefined) throw new NightshiftError('NS_E_JOB_STATE', `job ${id} is a draft`, { remedy: 'run it first' })
  if (job.isCommandJob === true) return id
  if (job.state === 'CANCELLED') {
    const { message, remedy } = predecessorGone(id, 'was aborted')
    throw new NightshiftError('NS_E_JOB_STATE', message, { remedy })
  }
  if (isIsolatedMap(list.appOf(id)))
    throw new NightshiftError(
      'NS_E_JOB_STATE',
      `job ${id} is an isolated "map": the coordinator does not know whether its commands succeed`,
      { remedy: 'start it with --detach and follow it with "map --after" on the same machine, or use "job wait"' }
    )
  return id
}

/** Recognizes the app that commands/client/isolated/ generates. Its job completes even if commands fail. */
function isIsolatedMap({ manifest, files }: Block): boolean {
  return manifest.name.startsWith('map-') && files.some(({ path }) => path === 'commands/0.sh')
}
