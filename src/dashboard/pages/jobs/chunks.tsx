import { Anchor, Drawer, Group, SegmentedControl, Stack, Text, Title } from '@mantine/core'
import { useMemo, useState } from 'react'
import type { ChunkView } from '../../../coordinator/access/chunks.ts'
import { attemptStateText } from '../../../model/words.ts'
import { CHUNK_STEPS } from '../../../model/states.ts'
import { type ListedJob, useAnswer } from '../../data.ts'
import { useChunkSteps } from '../../live.ts'
import { Command } from '../../parts/command.tsx'
import { MACHINE_COLUMN } from '../../parts/houses.tsx'
import { State } from '../../parts/job-state.tsx'
import { totalsOf } from '../../parts/mosaic.tsx'
import { Rows } from '../../parts/rows.tsx'
import { Answer, Empty, Quiet, sentence, Waiting } from '../../parts/states.tsx'
import { byc, bytes, count, duration, hasEnded, shortId, type Tone } from '../../words.ts'
import { commandOfJob } from '../new-job/command-app.ts'
import { LogOf } from './log.tsx'
import { Section } from '../../parts/shell.tsx'

type Step = (typeof CHUNK_STEPS)[number]
const STEPS: Readonly<Record<Step, readonly [word: string, tone: Tone]>> = {
  waiting: ['Waiting', 'quiet'],
  running: ['Running', 'waiting'],
  checking: ['Being checked', 'busy'],
  done: ['Done', 'good'],
  failed: ['Failed', 'bad']
}

function ChunkState({ steps, chunk }: { steps: Uint8Array; chunk: number }) {
  const [word, tone] = STEPS[CHUNK_STEPS[steps[chunk] ?? 0] ?? 'waiting']
  return <State tone={tone}>{word}</State>
}

/** All chunks as a table: the mosaic for the keyboard, and for those who look for one. */
export function ChunkList({ job, onOpen }: { job: ListedJob; onOpen: (chunk: number) => void }) {
  const { steps, version, job: followed } = useChunkSteps()
  const [chosen, choose] = useState<string>()
  const totals = totalsOf(steps)
  // what failed is what people look for then
  const wanted = chosen ?? (hasEnded(job) && (totals[CHUNK_STEPS.indexOf('failed')] ?? 0) > 0 ? 'failed' : 'all')
  const shown = useMemo(() => {
    const at = CHUNK_STEPS.findIndex(step => step === wanted)
    return Array.from(steps.keys()).filter(chunk => at < 0 || steps[chunk] === at)
    // the steps change in place
  }, [steps, version, wanted])
  if (followed !== job.id || steps.length === 0)
    return (job.run?.chunks.total ?? 0) > 0 ? (
      <Waiting />
    ) : (
      <Empty title="No chunks yet">They appear here once the input is cut.</Empty>
    )
  return (
    <>
      <SegmentedControl
        size="xs"
        mb="md"
        aria-label="State of the chunks"
        value={wanted}
        onChange={choose}
        data={[
          { value: 'all', label: `All ${count(steps.length)}` },
          ...CHUNK_STEPS.flatMap((step, i) =>
            (totals[i] ?? 0) > 0 || step === wanted
              ? [{ value: step, label: `${STEPS[step][0]} ${count(totals[i] ?? 0)}` }]
              : []
          )
        ]}
      />
      <Rows
        label="Chunks"
        rows={shown}
        idOf={chunk => chunk}
        onOpen={onOpen}
        height={380}
        columns={[
          {
            title: 'Chunk',
            width: 140,
            show: chunk => (
              <Anchor component="button" type="button" size="sm" onClick={() => onOpen(chunk)}>
                {count(chunk)}
              </Anchor>
            )
          },
          { title: 'State', show: chunk => <ChunkState steps={steps} chunk={chunk} /> }
        ]}
      />
    </>
  )
}

interface ChunkDrawerProps {
  readonly job: ListedJob
  readonly chunk: number | undefined
  readonly onClose: () => void
}

/** One chunk: who ran it, what it said, and what came of it. */
export function ChunkDrawer({ job, chunk, onClose }: ChunkDrawerProps) {
  return (
    <Drawer
      opened={chunk !== undefined}
      onClose={onClose}
      position="right"
      size="lg"
      title={chunk === undefined ? '' : `Chunk ${count(chunk)}`}
    >
      {chunk !== undefined && <ChunkPage job={job} chunk={chunk} />}
    </Drawer>
  )
}

function ChunkPage({ job, chunk }: { job: ListedJob; chunk: number }) {
  const asked = useAnswer<ChunkView>(`/v1/computing/jobs/${job.id}/chunks/${chunk}`, 2000)
  const { steps } = useChunkSteps()
  return (
    <Answer of={asked}>
      {view => (
        <Stack gap="lg">
          <Group>
            <ChunkState steps={steps} chunk={chunk} />
            <Quiet>
              {view.app}, input of {bytes(view.input.size)}
            </Quiet>
          </Group>
          {view.error !== undefined && view.attempts.every(({ reason }) => reason === undefined) && (
            <Text size="sm">{sentence(view.error.message)}</Text>
          )}
          <Section title="Attempts">
            {view.attempts.length === 0 ? (
              <Quiet>No machine has taken it yet.</Quiet>
            ) : (
              <Attempts attempts={view.attempts} />
            )}
          </Section>
          <Section title="Log">
            <LogOf job={job} chunk={chunk} />
          </Section>
          {view.result !== undefined && view.result.length > 0 && (
            <div>
              <Title order={3} size="h5" mb="xs">
                Result
              </Title>
              {view.result.map(({ path, size }) => (
                <Text key={path} size="sm">
                  {path}, {bytes(size)}
                </Text>
              ))}
            </div>
          )}
          {commandOfJob(job) === undefined && (
            <Command
              label="To run the app in the folder DIR on this chunk"
              text={`nightshift app test DIR --chunk ${shortId(job.id)}/${chunk}`}
            />
          )}
        </Stack>
      )}
    </Answer>
  )
}

function Attempts({ attempts }: Pick<ChunkView, 'attempts'>) {
  return (
    <Rows
      label="Attempts"
      rows={attempts}
      idOf={({ epoch }) => epoch}
      columns={[
        MACHINE_COLUMN,
        {
          title: 'Came to',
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
        { title: 'Took', isNumber: true, show: ({ usage }) => (usage === undefined ? '' : duration(usage.wallMs)) },
        { title: 'Cost', isNumber: true, show: ({ price }) => byc(price) }
      ]}
    />
  )
}
