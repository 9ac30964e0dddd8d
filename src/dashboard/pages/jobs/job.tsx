import { Button, Group, Menu, Stack, Tabs, Text, VisuallyHidden } from '@mantine/core'
import { Ellipsis, Pencil, Play, Square, Trash2 } from 'lucide-react'
import { useState } from 'react'
import { Link, useLocation } from 'wouter'
import type { JobProvenance } from '../../../api/routes/job-details.ts'
import { isNotFoundError, requestApi } from '../../connection.ts'
import { type ListedJob, useApiQuery, useMe } from '../../data.ts'
import { useChunkSteps, useLiveJob } from '../../live.ts'
import { act, showDone, showError } from '../../parts/act.ts'
import { withSharingQuestion } from '../../parts/asset-fields.tsx'
import { JobStateBadge } from '../../parts/job-state.tsx'
import { Mosaic } from '../../parts/mosaic.tsx'
import { StatTile, NotFoundPage, PageHead, Panel } from '../../parts/shell.tsx'
import { FailureNotice, Notice, sentence, LoadingIndicator } from '../../parts/states.tsx'
import {
  byc,
  count,
  countOf,
  duration,
  gpuCount,
  hasEnded,
  isOpenEnded,
  isQueued,
  isRunning,
  short,
  shortId,
  since,
  stateOf
} from '../../format.ts'
import { commandOfJob } from '../new-job/command-app.ts'
import { fitsForm } from '../new-job/draft.ts'
import { ChainPanel } from './chain.tsx'
import { ChunkDrawer } from './chunks.tsx'
import { JobDetails } from './details.tsx'
import { DownloadsPanel } from './downloads.tsx'
import { LogViewer } from './log.tsx'
import { taskNoun } from './profile.ts'
import { RetryButton } from './retry.tsx'
import { ResultsPanel } from './results.tsx'
import { Stages } from './stages.tsx'
import { JobTasks } from './task-list.tsx'
import { Timeline } from './timeline.tsx'
import { EndingButtons, SteeringButtons } from './settings.tsx'
import { reuseLines } from '../../../model/reuse.ts'
import { ChecksPanel } from './checks.tsx'
import type { JobView } from '../../../model/job-view.ts'

export function JobPage({ id }: { id: string }) {
  const query = useApiQuery<{ job: ListedJob }>(`/v1/computing/jobs/${encodeURIComponent(id)}`)
  const job = useLiveJob(query.data?.job)
  if (isNotFoundError(query.error)) return <NotFoundPage what="job" href="/jobs" place="All jobs" />
  if (job === undefined) return query.error === null ? <LoadingIndicator /> : <FailureNotice error={query.error} />
  return <JobView key={job.id} job={job} />
}

/** The chunk that `?chunk=N` opens. */
function linkedChunk(): number | undefined {
  const text = new URLSearchParams(location.search).get('chunk') ?? ''
  return /^\d{1,9}$/.test(text) ? Number(text) : undefined
}

function JobView({ job }: { job: ListedJob }) {
  const chunks = useChunkSteps()
  const [chunk, setChunk] = useState(linkedChunk)
  const { run } = job
  const id = shortId(job.id)
  const isDone = stateOf(job) === 'COMPLETED'
  const [tab, setTab] = useState<string | null>(null)
  const hasChunks = run !== null && run.isCommandJob !== true
  const noun = taskNoun(job)
  const shown = tab ?? (run === null ? 'details' : isDone && hasChunks ? 'results' : 'chunks')
  const mosaic = hasChunks && run.chunks.total > 0 && run.open === undefined && (
    <Panel title="Chunks">
      {chunks.job === job.id && chunks.steps.length > 0 ? (
        <Mosaic chunks={chunks} onOpen={setChunk} />
      ) : (
        <LoadingIndicator />
      )}
    </Panel>
  )
  const tabs = (
    <Panel>
      <VisuallyHidden component="h2">Results and details</VisuallyHidden>
      <Tabs value={shown} onChange={setTab} keepMounted={false}>
        <Tabs.List mb="md">
          {hasChunks && <Tabs.Tab value="results">Results</Tabs.Tab>}
          {run !== null && <Tabs.Tab value="chunks">{noun}s</Tabs.Tab>}
          {run !== null && <Tabs.Tab value="timeline">Timeline</Tabs.Tab>}
          {run !== null && <Tabs.Tab value="log">Log</Tabs.Tab>}
          <Tabs.Tab value="details">Details</Tabs.Tab>
        </Tabs.List>
        <Tabs.Panel value="results">
          <ResultsPanel job={job} />
        </Tabs.Panel>
        <Tabs.Panel value="chunks">
          <JobTasks job={job} onOpen={setChunk} />
        </Tabs.Panel>
        <Tabs.Panel value="timeline">
          <Timeline job={job} onOpen={setChunk} />
        </Tabs.Panel>
        <Tabs.Panel value="log">
          <LogViewer job={job} />
        </Tabs.Panel>
        <Tabs.Panel value="details">
          <JobDetails job={job} />
        </Tabs.Panel>
      </Tabs>
    </Panel>
  )
  return (
    <>
      <PageHead
        title={job.name}
        about={
          <Group gap="xs">
            <JobStateBadge job={job} />
            <Text size="sm" className="numbers">
              {commandOfJob(job) === undefined
                ? (run?.app ?? job.appId.replace(/^(sha256:.{12}).*/, '$1'))
                : 'a command'}{' '}
              · {since(job.startedAt ?? job.createdAt)}
            </Text>
          </Group>
        }
        commands={{
          'This job': `nightshift job describe ${id}`,
          'Explain its state': `nightshift job explain ${id}`,
          'Its results': `nightshift job get ${id}`,
          'Its log': `nightshift job logs ${id} -f`
        }}
      >
        <Actions job={job} />
      </PageHead>
      <Stack gap="lg">
        <JobNotices job={job} />
        {isDone && hasChunks && tabs}
        {run !== null && <ChainPanel job={job} />}
        {run !== null && !isQueued(job) && (
          <Panel>
            {hasChunks && <Stages job={job} />}
            <div className="figures" style={{ marginTop: hasChunks ? 22 : 0 }}>
              <ProgressTiles job={job} run={run} />
              {run.gpus !== undefined && <StatTile name="GPUs per task">{gpuCount(run.gpus)}</StatTile>}
              <StatTile name="Cost">{byc(run.cost)}</StatTile>
              {Number(run.ownWork) > 0 && <StatTile name="Own machines">{byc(run.ownWork)}</StatTile>}
            </div>
          </Panel>
        )}
        <DownloadsPanel downloads={run?.downloads} />
        {hasChunks && <ChecksPanel run={run} />}
        {mosaic}
        {!(isDone && hasChunks) && tabs}
      </Stack>
      <ChunkDrawer job={job} chunk={chunk} onClose={() => setChunk(undefined)} />
    </>
  )
}

function ProgressTiles({ job, run }: { job: ListedJob; run: JobView }) {
  const noun = taskNoun(job)
  if (isOpenEnded(run))
    return (
      <>
        <StatTile name="Results so far">{count(run.chunks.done)}</StatTile>
        <StatTile name="Results per hour">{short(run.open?.resultsPerHour ?? 0)}</StatTile>
        <StatTile name="Chunks to do">{count(run.chunks.total - run.chunks.done - run.chunks.failed)}</StatTile>
      </>
    )
  return (
    <>
      <StatTile name={`${noun}s done`} of={count(run.chunks.total)}>
        {count(run.chunks.done)}
      </StatTile>
      {hasEnded(job) ? (
        <StatTile name="Duration">{duration(job.duration * 1000)}</StatTile>
      ) : (
        <StatTile name="Time left">{run.etaMs === undefined ? 'not known yet' : duration(run.etaMs)}</StatTile>
      )}
      {!hasEnded(job) && <StatTile name={`${noun}s per second`}>{short(run.rate)}</StatTile>}
    </>
  )
}

/** Explains why a job is waiting or has failed, with the remedy. */
function JobNotices({ job }: { job: ListedJob }) {
  const { run } = job
  if (run === null)
    return (
      <Notice tone="quiet" title="This job is a draft">
        Start it when you are ready.
      </Notice>
    )
  const { reason, error, warnings, chunks, state } = run
  return (
    <>
      {run.isPaused === true && (
        <Notice tone="quiet" title="This job is paused">
          What had begun finishes, and nothing new starts until you resume it.
        </Notice>
      )}
      {run.reuse !== undefined && <Notice tone="quiet">{reuseLines(run.reuse).map(sentence).join(' ')}</Notice>}
      {reason !== undefined && run.isPaused !== true && (
        <Notice tone="waiting" title="Waiting">
          {sentence(reason.text)}{' '}
          {isQueued(job) ? 'This job then starts by itself.' : 'The job resumes automatically once this is resolved.'}
        </Notice>
      )}
      {error !== undefined && state !== 'CANCELLED' && (
        <Notice tone="bad" title={sentence(error.message)}>
          {chunks.failed > 0 && run.isCommandJob !== true
            ? 'Open a failed chunk below to see what it printed. ' +
              'Then retry with a fixed app or command, or with higher limits. Completed chunks are kept.'
            : error.remedy !== undefined && sentence(error.remedy)}
        </Notice>
      )}
      <Warnings warnings={warnings} isFolded={state === 'COMPLETED'} />
    </>
  )
}

/** @param isFolded keeps a finished job's result in view */
function Warnings({ warnings, isFolded }: { warnings: readonly string[]; isFolded: boolean }) {
  const [first, ...others] = warnings.map(warning => (
    <Notice key={warning} tone="waiting">
      {sentence(warning)}
    </Notice>
  ))
  if (!isFolded || others.length === 0) return [first, others]
  return (
    <>
      {first}
      <details className="more">
        <summary>{countOf(others.length, 'more warning')}</summary>
        <Stack gap="xs">{others}</Stack>
      </details>
    </>
  )
}

function EditButton({ job }: { job: ListedJob }) {
  const origin = useApiQuery<JobProvenance>(`/v1/computing/jobs/${job.id}/origin`).data
  const { user } = useMe()
  if (origin === undefined || job.templateInfo.owner !== user?.id || !fitsForm(job, origin)) return null
  return (
    <Button component={Link} href={`/new?like=${job.id}&edit`} variant="default" leftSection={<Pencil size={14} />}>
      Edit
    </Button>
  )
}

function Actions({ job }: { job: ListedJob }) {
  const [, go] = useLocation()
  const path = `/v1/computing/jobs/${job.id}`
  const start = async (): Promise<void> => {
    await withSharingQuestion(async consent => {
      if (consent.shareAssets === true) await requestApi('POST', `${path}/update`, consent)
      await requestApi('POST', `${path}/run`)
    }).then(() => showDone('Job started'), showError)
  }
  const remove = async (): Promise<void> => {
    if (!confirm(`Delete ${job.name} and its results? This cannot be undone.`)) return
    if ((await act('DELETE', path, 'The job was deleted')) !== undefined) go('/jobs')
  }
  return (
    <>
      {job.run === null && (
        <Button leftSection={<Play size={16} />} onClick={() => void start()}>
          Start
        </Button>
      )}
      {job.run === null && <EditButton job={job} />}
      {isRunning(job) && <SteeringButtons job={job} />}
      {isRunning(job) && job.run?.open !== undefined && <EndingButtons job={job} />}
      {isRunning(job) && (
        <Button
          variant="default"
          leftSection={<Square size={14} />}
          onClick={() => void act('POST', `${path}/abort`, 'The job was stopped')}
        >
          Stop
        </Button>
      )}
      {job.run?.canRetry === true && <RetryButton job={job} />}
      {!isRunning(job) && (
        <Menu position="bottom-end">
          <Menu.Target>
            <Button variant="default" px={10} aria-label="More">
              <Ellipsis size={17} />
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            <Menu.Item onClick={() => go(`/new?like=${job.id}`)}>Duplicate</Menu.Item>
            {job.run !== null && job.run.isCommandJob !== true && (
              <Menu.Item onClick={() => go(`/new?like=${job.id}&reuse`)}>Run again, reusing results</Menu.Item>
            )}
            <Menu.Item color="red" leftSection={<Trash2 size={15} />} onClick={() => void remove()}>
              Delete with its results
            </Menu.Item>
          </Menu.Dropdown>
        </Menu>
      )}
    </>
  )
}
