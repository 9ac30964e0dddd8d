import { Text } from '@mantine/core'
import type { Explanation } from '../../../coordinator/reports/explain.ts'
import { type ListedJob, useApiQuery } from '../../data.ts'
import { shortId } from '../../format.ts'
import { useLiveState } from '../../live.ts'
import { DataTable, RowLink } from '../../parts/data-table.tsx'
import { JobStateBadge } from '../../parts/job-state.tsx'
import { Panel } from '../../parts/shell.tsx'

/** The jobs that this one follows and that follow it, oldest first. Renders nothing for a job that stands alone. */
export function ChainPanel({ job }: { job: ListedJob }) {
  const chain = useApiQuery<Explanation>(`/v1/computing/jobs/${job.id}/explain`).data?.chain
  const live = useLiveState().jobs
  if (chain === undefined) return null
  const nameOf = (id: string): string => chain.find(link => link.id === id)?.name ?? shortId(id)
  return (
    <Panel title="Chain">
      <DataTable
        label="Jobs of the chain"
        rows={chain}
        idOf={({ id }) => id}
        href={({ id }) => `/jobs/${id}`}
        columns={[
          {
            title: 'Job',
            width: '45%',
            show: ({ id, name }) =>
              id === job.id ? (
                <Text size="sm" fw={600} aria-current="page">
                  {name} (this job)
                </Text>
              ) : (
                <RowLink href={`/jobs/${id}`}>{name}</RowLink>
              )
          },
          {
            title: 'Follows',
            isExtra: true,
            show: ({ after = [], inputFrom }) =>
              after.map(id => (id === inputFrom ? `${nameOf(id)} (its input)` : nameOf(id))).join(', ')
          },
          { title: 'State', width: 120, show: link => <JobStateBadge job={live.get(link.id) ?? { run: link }} /> }
        ]}
      />
    </Panel>
  )
}
