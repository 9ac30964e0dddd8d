import type { JobOfWork } from '../../../node/work-history.ts'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { count, duration, moment, shortId } from '../../format.ts'
import { DataTable } from '../../parts/data-table.tsx'
import { Panel } from '../../parts/shell.tsx'
import { MutedText, QueryView } from '../../parts/states.tsx'
import { submitterName } from './wording.ts'

/** The latest jobs of which this machine ran chunks. */
export function WorkHistoryPanel({ status }: { status: WorkerStatus }) {
  const history = useApiQuery<{ jobs: readonly JobOfWork[] }>('/v1/owner/history', 5000)
  return (
    <Panel title="What ran here">
      <QueryView of={history}>
        {({ jobs }) => (
          <DataTable
            label="What ran here"
            empty={<MutedText>No chunks yet.</MutedText>}
            rows={jobs}
            idOf={({ coordinator, job }) => `${coordinator} ${job}`}
            columns={[
              {
                title: 'App',
                show: ({ app, description }) => (
                  <div className="ran">
                    {app}
                    {description !== undefined && <MutedText>{description}</MutedText>}
                  </div>
                )
              },
              { title: 'For', isExtra: true, show: job => submitterName(status, job) },
              { title: 'Job', isExtra: true, show: ({ job }) => <span className="moment">{shortId(job)}</span> },
              { title: 'Chunks', isNumber: true, show: ({ tasks }) => count(tasks) },
              { title: 'Without result', isNumber: true, isExtra: true, show: ({ failed }) => count(failed) },
              { title: 'Run time', isNumber: true, show: ({ runMs }) => duration(runMs) },
              { title: 'Last', isExtra: true, show: ({ lastAt }) => moment(lastAt) }
            ]}
          />
        )}
      </QueryView>
    </Panel>
  )
}
