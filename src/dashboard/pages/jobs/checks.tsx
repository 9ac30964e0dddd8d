import { Text } from '@mantine/core'
import { checkRows } from '../../../model/coverage.ts'
import type { JobView } from '../../../model/job-view.ts'
import { count, countOf } from '../../format.ts'
import { DataTable } from '../../parts/data-table.tsx'
import { sentence } from '../../parts/states.tsx'
import { Panel, StatTile } from '../../parts/shell.tsx'
import { describeDifference } from '../../../model/difference-text.ts'

/** What was checked in a job, what that cost, and which results differed. */
export function ChecksPanel({ run }: { run: JobView }) {
  const { coverage, differences = [], overhead } = run.verification
  if (coverage === undefined && run.disputes + differences.length === 0) return null
  return (
    <Panel title="Checks">
      {checkRows(run.verification, run.chunks.done).map(([label, text]) => (
        <Text key={label} size="sm" mb="md">
          {sentence(label === 'checked' ? text : `${label}: ${text}`)}
        </Text>
      ))}
      <div className="figures" style={{ marginBottom: differences.length === 0 ? 0 : 22 }}>
        <StatTile name="Runs per chunk">{run.chunks.done === 0 ? 'not known yet' : overhead.toFixed(2)}</StatTile>
        <StatTile name="On the coordinator" of={countOf(run.executions, 'run')}>
          {count(run.referenceRuns)}
        </StatTile>
        <StatTile name="Disputes">{count(run.disputes)}</StatTile>
        <StatTile name="Strikes">{count(run.strikes)}</StatTile>
      </div>
      {differences.length > 0 && (
        <DataTable
          label="Latest differences"
          rows={differences.map((dispute, position) => ({ ...dispute, position }))}
          idOf={({ position }) => String(position)}
          columns={[
            { title: 'Chunk', width: 80, show: ({ chunk }) => String(chunk) },
            { title: 'Machines', width: '25%', isExtra: true, show: ({ machines }) => machines.join(' and ') },
            { title: 'First difference', isExtra: true, show: ({ first }) => first && describeDifference(first) },
            { title: 'Largest difference', show: ({ largest }) => describeDifference(largest) }
          ]}
        />
      )}
    </Panel>
  )
}
