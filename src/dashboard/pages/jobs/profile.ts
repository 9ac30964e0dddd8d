import { keepPreviousData, useQuery, type UseQueryResult } from '@tanstack/react-query'
import { requestApi } from '../../connection.ts'
import type { ListedJob } from '../../data.ts'
import { hasEnded } from '../../format.ts'

const POLL_MS = 2000

/** Follows a view of a job's profile until the job ends. The previous answer stays while the next one loads. */
export function useProfile<T>(job: ListedJob, view: 'profile' | 'timeline', query: object): UseQueryResult<T> {
  const search = new URLSearchParams(Object.entries(query).map(([name, value]) => [name, String(value)]))
  const path = `/v1/computing/jobs/${job.id}/${view}?${search.toString()}`
  return useQuery<T>({
    queryKey: [path, job.run?.endedAt],
    queryFn: async ({ signal }) => await requestApi<T>('GET', path, undefined, signal),
    placeholderData: keepPreviousData,
    refetchInterval: hasEnded(job) ? false : POLL_MS
  })
}

export const taskNoun = ({ run }: ListedJob): string => (run?.isCommandJob === true ? 'Command' : 'Chunk')
