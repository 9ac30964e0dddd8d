import type { JobView } from '../../model/job.ts'
import { jobEnded } from '../../model/states.ts'
import type { Nightshift } from '../client/nightshift.ts'

export interface EndedJobFilter {
  /** milliseconds since the end of a job */
  readonly olderThan?: number
  readonly state?: 'completed' | 'failed' | 'cancelled'
  /** owner of the jobs; default: the caller */
  readonly user?: string
}

export async function endedJobIds(client: Nightshift, { olderThan, state, user }: EndedJobFilter): Promise<string[]> {
  const owner = user ?? (await client.get<{ user: { id: string } }>('/v1/auth/user')).user.id
  return (await client.jobs.list()).filter(matchesFilter).map(job => job.id)

  function matchesFilter(job: JobView): boolean {
    return (
      job.user === owner &&
      jobEnded(job.state) &&
      (state === undefined || job.state.toLowerCase() === state) &&
      Date.now() - (job.endedAt ?? Date.now()) >= (olderThan ?? 0)
    )
  }
}

/** Removes jobs in order, and returns their full ids. */
export async function removeEach(client: Nightshift, names: readonly string[]): Promise<string[]> {
  const removed: string[] = []
  for (const name of names) {
    const { id } = await client.jobs.get(name)
    await client.jobs.remove(id)
    removed.push(id)
  }
  return removed
}
