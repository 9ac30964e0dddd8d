import { Drawer, Group, Stack, Text } from '@mantine/core'
import type { ChunkView } from '../../../coordinator/access/chunks.ts'
import { attemptStateText } from '../../../model/labels.ts'
import { CHUNK_STEPS } from '../../../model/states.ts'
import { type ListedJob, useApiQuery } from '../../data.ts'
import { useChunkSteps } from '../../live.ts'
import { Command } from '../../parts/command.tsx'
import { MACHINE_COLUMN } from '../../parts/machine-grid.tsx'
import { State } from '../../parts/job-state.tsx'
import { DataTable } from '../../parts/data-table.tsx'
import { QueryView, MutedText, sentence } from '../../parts/states.tsx'
import { byc, bytes, count, duration, shortId, type Tone } from '../../format.ts'
import { commandOfJob } from '../new-job/command-app.ts'
import { LogViewer } from './log.tsx'
import { taskNoun } from './profile.ts'
import { Section } from '../../parts/shell.tsx'

type Step = (typeof CHUNK_STEPS)[number]
export const STEP_LABELS: Readonly<Record<Step, readonly [word: string, tone: Tone]>> = {
  waiting: ['Waiting', 'quiet'],
  running: ['Running', 'waiting'],
  checking: ['Verifying', 'busy'],
  done: ['Done', 'good'],
  failed: ['Failed', 'bad']
}

export function StepBadge({ step }: { step: Step }) {
  const [word, tone] = STEP_LABELS[step]
  return <State tone={tone}>{word}</State>
}

export function ChunkDrawer({ job, chunk, onClose }: { job: ListedJob; chunk?: number; onClose: () => void }) {
  const Content = job.run?.isCommandJob === true ? LogViewer : ChunkPage
  return (
    <Drawer
      opened={chunk !== undefined}
      onClose={onClose}
      position="right"
      size="xl"
      title={chunk === undefined ? '' : `${taskNoun(job)} ${count(chunk)}`}
    >
      {chunk !== undefined && <Content job={job} chunk={chunk} />}
    </Drawer>
  )
}

function ChunkPage({ job, chunk }: { job: ListedJob; chunk: number }) {
  const query = useApiQuery<ChunkView>(`/v1/computing/jobs/${job.id}/chunks/${chunk}`, 2000)
  const { steps } = useChunkSteps()
  return (
    <QueryView of={query}>
      {view => (
        <Stack gap="lg">
          <Group>
            <StepBadge step={CHUNK_STEPS[steps[chunk] ?? 0] ?? 'waiting'} />
            <MutedText>
              {view.app}, input of {bytes(view.input.size)}
              {view.inputPath !== undefined && ` from ${view.inputPath}`}
            </MutedText>
          </Group>
          {view.error !== undefined && view.attempts.every(({ reason }) => reason === undefined) && (
            <Text size="sm">{sentence(view.error.message)}</Text>
          )}
          <Section title="Attempts">
            <Attempts attempts={view.attempts} />
          </Section>
          <Section title="Log">
            <LogViewer job={job} chunk={chunk} />
          </Section>
          {view.result !== undefined && view.result.length > 0 && (
            <Section title="Result">
              {view.result.map(({ path, size }) => (
                <Text key={path} size="sm">
                  {path}, {bytes(size)}
                </Text>
              ))}
            </Section>
          )}
          {commandOfJob(job) === undefined && (
            <Command
              label="Run the app in DIR locally on this chunk"
              text={`nightshift app test DIR --chunk ${shortId(job.id)}/${chunk}`}
            />
          )}
        </Stack>
      )}
    </QueryView>
  )
}

function Attempts({ attempts }: Pick<ChunkView, 'attempts'>) {
  return (
    <DataTable
      label="Attempts"
      rows={attempts}
      idOf={({ epoch }) => epoch}
      empty={<MutedText>No machine has taken it yet.</MutedText>}
      columns={[
        MACHINE_COLUMN,
        {
          title: 'Outcome',
          show: ({ state, reason }) => (
            <>
              {attemptStateText(state)}
              {reason !== undefined && (
                <Text size="xs" c="dimmed">
                  {reason.text}
                </Text>
              )}
            </>
          )
        },
        { title: 'Duration', isNumber: true, show: ({ usage }) => (usage === undefined ? '' : duration(usage.wallMs)) },
        {
          title: 'CPU time',
          isNumber: true,
          isExtra: true,
          show: ({ usage }) => (usage?.cpuMs ? duration(usage.cpuMs) : '–')
        },
        {
          title: 'Peak memory',
          isNumber: true,
          isExtra: true,
          show: ({ usage }) => (usage?.peakMemoryBytes ? bytes(usage.peakMemoryBytes) : '–')
        },
        { title: 'Cost', isNumber: true, show: ({ price }) => byc(price) }
      ]}
    />
  )
}
