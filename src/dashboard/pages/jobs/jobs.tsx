import { Button, Group, SegmentedControl, Text, TextInput } from '@mantine/core'
import { useQuery, type UseQueryResult } from '@tanstack/react-query'
import { ListChecks, Plus, Search } from 'lucide-react'
import { useDeferredValue, useState } from 'react'
import { Link } from 'wouter'
import type { UserView } from '../../../api/routes/accounts.ts'
import type { JobView } from '../../../model/job-view.ts'
import { requestApi } from '../../connection.ts'
import { type ListedJob, useApiQuery, useMe } from '../../data.ts'
import { useLiveState } from '../../live.ts'
import { JobStateBadge } from '../../parts/job-state.tsx'
import { type Column, DataTable, type DataTableProps, RowLink } from '../../parts/data-table.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView, Empty, MutedText } from '../../parts/states.tsx'
import { chips, count, countOf, duration, hasEnded, isRunning, since, stateOf } from '../../format.ts'

const KINDS: Readonly<Record<string, (job: ListedJob) => boolean>> = {
  All: () => true,
  Running: isRunning,
  Done: job => stateOf(job) === 'COMPLETED',
  Failed: job => stateOf(job) === 'FAILED',
  Drafts: job => job.run === null
}

/** Older jobs are reachable through search. */
const MAX_LISTED_JOBS = 1000

/** Jobs whose name, app or id contains `text`; the newest jobs if it is empty. */
function useJobs(text: string): UseQueryResult<JobListResponse> {
  const newest = useApiQuery<JobListResponse>(`/v1/computing/jobs?brief=true&limit=${MAX_LISTED_JOBS}`)
  const isWhole = text === '' || (newest.data?.pagination.total ?? 0) <= MAX_LISTED_JOBS
  const found = useFilteredJobs(isWhole ? undefined : { text, pagination: { limit: MAX_LISTED_JOBS } })
  return isWhole || found.isPending ? newest : found
}

export const useFilteredJobs = (filter: object | undefined): UseQueryResult<JobListResponse> =>
  useQuery({
    queryKey: ['/v1/computing/jobs/filter', filter],
    enabled: filter !== undefined,
    placeholderData: before => before,
    queryFn: async ({ signal }) =>
      await requestApi<JobListResponse>('POST', '/v1/computing/jobs/filter', { ...filter, brief: true }, signal)
  })

export interface JobListResponse {
  readonly pagination: { readonly total: number }
  readonly data: readonly ListedJob[]
}

const COLUMNS: readonly Column<ListedJob>[] = [
  { title: 'Job', show: job => <RowLink href={`/jobs/${job.id}`}>{job.name}</RowLink>, width: '100%' },
  { title: 'State', show: job => <JobStateBadge job={job} />, width: 120 },
  { title: 'Chunks', show: ({ run }) => chunksOf(run), isNumber: true, isExtra: true },
  { title: 'Started', show: job => since(job.startedAt ?? job.createdAt), isNumber: true, isExtra: true },
  { title: 'Duration', show: job => (job.run === null ? '' : duration(job.duration * 1000)), isNumber: true },
  { title: 'Cost in BYC', show: job => (job.run === null ? '' : chips(job.run.cost)), isNumber: true, isExtra: true }
]

/** `25`, or `9 of 25` while incomplete. */
function chunksOf(run: JobView | null): string {
  const { done, total } = run?.chunks ?? { done: 0, total: 0 }
  return total === 0 ? '' : done === total ? count(total) : `${count(done)} of ${count(total)}`
}

/** What all tables of jobs share. Administrators also see each job's user. */
export function useJobTable(): Pick<DataTableProps<ListedJob>, 'columns' | 'idOf' | 'href'> {
  const { isAdmin } = useMe()
  const { data: people } = useApiQuery<{ users: readonly UserView[] }>(isAdmin ? '/v1/auth/users' : undefined)
  const names = new Map(people?.users.map(({ id, displayName }) => [id, id === 'local' ? 'You' : displayName]))
  const who: Column<ListedJob> = {
    title: 'User',
    show: ({ templateInfo: { owner } }) => (
      <Text size="sm" maw={120} truncate title={names.get(owner)}>
        {names.get(owner) ?? owner}
      </Text>
    ),
    isExtra: true
  }
  const columns = names.size < 2 ? COLUMNS : [...COLUMNS.slice(0, 1), who, ...COLUMNS.slice(1)]
  return { columns, idOf: job => job.id, href: job => `/jobs/${job.id}` }
}

export function JobsPage() {
  const [kind, setKind] = useState('All')
  const [text, setText] = useState('')
  const wanted = useDeferredValue(text.trim().toLowerCase())
  const list = useJobs(wanted)
  const live = useLiveState().jobs
  const table = useJobTable()
  return (
    <>
      <PageHead title="Jobs" commands={{ 'All jobs': 'nightshift job list', 'One job': 'nightshift job describe ID' }}>
        <Button component={Link} href="/new" leftSection={<Plus size={16} />}>
          New job
        </Button>
      </PageHead>
      <Panel>
        <QueryView of={list}>
          {({ data, pagination }) => {
            const jobs = data.map(job => live.get(job.id) ?? job)
            const found = jobs.filter(
              job =>
                (KINDS[kind] ?? hasEnded)(job) && `${job.name} ${job.id} ${job.appId}`.toLowerCase().includes(wanted)
            )
            if (jobs.length === 0)
              return (
                <Empty icon={<ListChecks />} title="No jobs yet">
                  A job is an app with data. <Link href="/new">Create one</Link>, or run the sample on the{' '}
                  <Link href="/">home page</Link>.
                </Empty>
              )
            return (
              <>
                <Group mb="md" justify="space-between">
                  <SegmentedControl
                    size="xs"
                    data={Object.keys(KINDS)}
                    value={kind}
                    onChange={setKind}
                    aria-label="State"
                  />
                  <TextInput
                    size="sm"
                    w={{ base: '100%', sm: 240 }}
                    leftSection={<Search size={15} />}
                    placeholder="Name, app or id"
                    aria-label="Search jobs"
                    value={text}
                    onChange={event => setText(event.currentTarget.value)}
                  />
                </Group>
                <DataTable
                  label="Jobs"
                  rows={found}
                  {...table}
                  empty={<Empty title="No matching jobs">Try another state or search text.</Empty>}
                />
                {pagination.total > MAX_LISTED_JOBS && (
                  <MutedText mt="md">
                    The newest {countOf(MAX_LISTED_JOBS, 'job')} of {count(pagination.total)}.
                  </MutedText>
                )}
              </>
            )
          }}
        </QueryView>
      </Panel>
    </>
  )
}
