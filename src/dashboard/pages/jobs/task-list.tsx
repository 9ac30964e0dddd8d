import { Anchor, Button, Group, SegmentedControl, Text } from '@mantine/core'
import { useState } from 'react'
import type { ProfiledTask } from '../../../coordinator/reports/profile/job-profile.ts'
import type { TaskTable } from '../../../coordinator/reports/profile/task-table.ts'
import { CHUNK_STEPS } from '../../../model/states.ts'
import type { ListedJob } from '../../data.ts'
import { MachineLink } from '../../parts/machine-grid.tsx'
import { type Column, DataTable, type SortOrder } from '../../parts/data-table.tsx'
import { QueryView, Empty, MutedText } from '../../parts/states.tsx'
import { bytes, count, duration, hasEnded } from '../../format.ts'
import { STEP_LABELS, StepBadge } from './chunks.tsx'
import { taskNoun, useProfile } from './profile.ts'

const PAGE_SIZE = 50
/** From this share of its limit on, a value is highlighted. */
const NEAR_LIMIT = 0.9

/** The tasks of a job. The coordinator sorts and filters them, so that covers the whole job. */
export function JobTasks({ job, onOpen }: { job: ListedJob; onOpen: (chunk: number) => void }) {
  const [chosen, choose] = useState<string>()
  const [order, setOrder] = useState<SortOrder>({ key: 'chunk', descending: false })
  const [offset, setOffset] = useState(0)
  const state = chosen ?? (hasEnded(job) && (job.run?.chunks.failed ?? 0) > 0 ? 'failed' : 'all')
  const table = useProfile<TaskTable>(job, 'profile', {
    orderBy: `${order.key} ${order.descending ? 'desc' : 'asc'}`,
    offset,
    limit: PAGE_SIZE,
    ...(state === 'all' ? {} : { state })
  })
  // the filtered list of a running job can shrink
  if (offset > 0 && offset >= (table.data?.total ?? Infinity)) setOffset(0)
  const noun = taskNoun(job)
  const idColumn: Column<ProfiledTask> = {
    title: noun,
    sortKey: 'chunk',
    show: ({ chunk }) => (
      <Anchor component="button" type="button" size="sm" onClick={() => onOpen(chunk)}>
        {count(chunk)}
      </Anchor>
    )
  }
  return (
    <QueryView of={table}>
      {({ tasks, total, counts, durationMs }) => {
        const all = Object.values(counts).reduce((sum, value) => sum + value, 0)
        if (all === 0) return <Empty title={`No ${noun.toLowerCase()}s${hasEnded(job) ? '' : ' yet'}`} />
        const steps = CHUNK_STEPS.filter(step => step in counts || step === state)
        return (
          <div aria-busy={table.isPlaceholderData}>
            <Group justify="space-between" mb="md">
              <SegmentedControl
                size="xs"
                aria-label="Filter by state"
                value={state}
                onChange={value => {
                  choose(value)
                  setOffset(0)
                }}
                data={[
                  { value: 'all', label: `${all < (job.run?.chunks.total ?? 0) ? 'Started' : 'All'} ${count(all)}` },
                  ...steps.map(step => ({ value: step, label: `${STEP_LABELS[step][0]} ${count(counts[step] ?? 0)}` }))
                ]}
              />
              {durationMs !== undefined && (
                <MutedText className="numbers">
                  Median {duration(durationMs.median)} · 95th percentile {duration(durationMs.p95)} · slowest{' '}
                  {duration(durationMs.max)}
                </MutedText>
              )}
            </Group>
            <DataTable
              label={`${noun}s`}
              rows={tasks}
              idOf={({ chunk }) => chunk}
              onOpen={({ chunk }) => onOpen(chunk)}
              height={480}
              columns={[idColumn, ...(tasks.some(task => 'command' in task) ? [COMMAND_COLUMN] : []), ...COLUMNS]}
              order={order}
              offset={offset}
              onSort={next => {
                setOrder(next)
                setOffset(0)
              }}
            />
            {total > PAGE_SIZE && <Pager offset={offset} total={total} onChange={setOffset} />}
          </div>
        )
      }}
    </QueryView>
  )
}

const COMMAND_COLUMN: Column<ProfiledTask> = {
  title: 'Input',
  show: ({ command }) => (
    <Text ff="monospace" size="xs" truncate="start" maw={280} title={command}>
      <bdi>{command}</bdi>
    </Text>
  )
}

const COLUMNS: readonly Column<ProfiledTask>[] = [
  { title: 'State', sortKey: 'state', show: ({ state }) => <StepBadge step={state} /> },
  { title: 'Machine', sortKey: 'machine', show: ({ worker }) => worker !== undefined && <MachineLink peer={worker} /> },
  { title: 'Attempts', sortKey: 'attempts', isNumber: true, show: ({ attempts }) => count(attempts) },
  {
    title: 'Duration',
    sortKey: 'durationMs',
    isNumber: true,
    show: ({ durationMs, timeoutMs }) => besideLimit(durationMs, timeoutMs, duration)
  },
  {
    title: 'CPU time',
    sortKey: 'cpuMs',
    isNumber: true,
    show: ({ cpuMs, durationMs = 0 }) =>
      cpuMs === undefined ? (
        '–'
      ) : (
        <>
          {duration(cpuMs)} {durationMs > 0 && <small title="of one core">{count((cpuMs / durationMs) * 100)} %</small>}
        </>
      )
  },
  {
    title: 'Peak memory',
    sortKey: 'peakMemoryBytes',
    isNumber: true,
    show: ({ peakMemoryBytes, memoryLimitMiB }) =>
      besideLimit(peakMemoryBytes, memoryLimitMiB && memoryLimitMiB * 1024 ** 2, bytes)
  }
]

function besideLimit(value: number | undefined, limit: number | undefined, format: (value: number) => string) {
  if (value === undefined) return '–'
  if (limit === undefined) return format(value)
  return (
    <>
      {value >= limit * NEAR_LIMIT ? <strong className="near-limit">{format(value)}</strong> : format(value)}{' '}
      <small>of {format(limit)}</small>
    </>
  )
}

function Pager({ offset, total, onChange }: { offset: number; total: number; onChange: (offset: number) => void }) {
  const end = Math.min(total, offset + PAGE_SIZE)
  return (
    <Group justify="flex-end" gap="xs" mt="sm">
      <MutedText className="numbers">
        {count(offset + 1)}–{count(end)} of {count(total)}
      </MutedText>
      <Button
        data-repeats
        size="xs"
        variant="default"
        disabled={offset === 0}
        onClick={() => onChange(offset - PAGE_SIZE)}
      >
        Previous
      </Button>
      <Button data-repeats size="xs" variant="default" disabled={end === total} onClick={() => onChange(end)}>
        Next
      </Button>
    </Group>
  )
}
