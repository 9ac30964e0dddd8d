import { Group, Stack, Text } from '@mantine/core'
import type { DayOfWork, WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { Bars, lastDays } from '../../parts/bars.tsx'
import { State } from '../../parts/job-state.tsx'
import { PageHead, Panel } from '../../parts/shell.tsx'
import { sentence } from '../../parts/states.tsx'
import { moment, short, type Tone } from '../../format.ts'
import { Contribution } from './contribution.tsx'
import { WorkHistoryPanel } from './history.tsx'
import { LabsPanel } from './labs.tsx'
import { PauseButton } from './pause-button.tsx'
import { ResourceUsagePanel } from './resource-usage.tsx'
import { WorkerWarnings } from './warnings.tsx'
import './home.css'

const HOUR_MS = 3_600_000

const STATES: Readonly<Record<WorkerStatus['state'], readonly [word: string, tone: Tone, sentence: string]>> = {
  working: ['Working', 'busy', 'Running tasks within your limits.'],
  ready: ['Ready', 'good', 'Waiting for work.'],
  reduced: ['Throttled', 'waiting', 'Running at reduced capacity.'],
  suspended: ['Paused', 'waiting', 'Not running any tasks.'],
  finishing: ['Finishing', 'waiting', 'Finishing current tasks and accepting no new ones.'],
  draining: ['Draining', 'waiting', 'Finishing current tasks before shutting down.']
}

export function WorkerHomePage({ status }: { status: WorkerStatus }) {
  const { state, reason, until } = status
  const [word, tone, what] = STATES[state]
  return (
    <>
      <PageHead
        title="This machine"
        about={
          <Group gap="xs">
            <State tone={tone}>{word}</State>
            <Text size="sm">
              {reason === undefined ? what : sentence(reason.text)}
              {until !== undefined && ` Until ${moment(until)}.`}
            </Text>
          </Group>
        }
        commands={{
          'Live status': 'nightshift status --watch',
          'Pause for two hours': 'nightshift node pause 2h',
          Resume: 'nightshift node resume'
        }}
      >
        <PauseButton status={status} />
      </PageHead>
      <Stack gap="lg">
        <Contribution status={status} />
        <WorkerWarnings status={status} />
        <LabsPanel status={status} />
        <HoursByDayPanel />
        <WorkHistoryPanel status={status} />
        <ResourceUsagePanel status={status} />
      </Stack>
    </>
  )
}

function HoursByDayPanel() {
  const { days = [] } = useApiQuery<{ days: readonly DayOfWork[] }>('/v1/owner/days', 10_000).data ?? {}
  const bars = lastDays(day => (days.find(({ date }) => date === day)?.runMs ?? 0) / HOUR_MS)
  if (bars.every(({ value }) => value === 0)) return null
  return (
    <Panel title="Hours by day">
      <Bars label="Hours by day" bars={bars} format={short} />
    </Panel>
  )
}
