import { Button, Group, SimpleGrid, Stack, Text, Title } from '@mantine/core'
import { Play, Plus } from 'lucide-react'
import { lazy, Suspense, useState } from 'react'
import { Link, useLocation } from 'wouter'
import type { MachineView } from '../../coordinator/reports/views.ts'
import { requestApi } from '../connection.ts'
import { type ListedJob, useApiQuery } from '../data.ts'
import { useLiveState } from '../live.ts'
import { AddMachineButton } from '../parts/add-machine.tsx'
import { machineStatusLabel, MachineGrid, nameOf } from '../parts/machine-grid.tsx'
import { JobProgressBar, JobStateBadge, State } from '../parts/job-state.tsx'
import { DataTable, RowLink } from '../parts/data-table.tsx'
import { PageHead, Panel } from '../parts/shell.tsx'
import { FailureNotice, MutedText, sentence, LoadingIndicator } from '../parts/states.tsx'
import {
  byc,
  count,
  countOf,
  duration,
  isQueued,
  isOpenEnded,
  isRunning,
  short,
  since,
  stateOf,
  type Tone
} from '../format.ts'
import { type JobListResponse, useFilteredJobs, useJobTable } from './jobs/jobs.tsx'
import type { Finding } from '../../model/findings.ts'

const RateChart = lazy(async () => ({ default: (await import('../parts/rate-chart.tsx')).RateChart }))

/** Keeps the rest of the page visible. */
const MAX_PROBLEMS = 5
const STATUS_POLL_MS = 15_000

/** Active and failed jobs are queried separately, since they may not be among the latest. */
const OPEN = {
  state: ['SUBMITTED', 'PARTITIONING', 'RUNNING', 'STALLED', 'SETTLING', 'ASSEMBLING', 'DELIVERING', 'FAILED'],
  pagination: { limit: 50 }
}

export function HomePage() {
  const list = useApiQuery<JobListResponse>('/v1/computing/jobs?brief=true&limit=6')
  const open = useFilteredJobs(OPEN)
  const { jobs: live, machines: seen, rates } = useLiveState()
  const table = useJobTable()
  const findings = useApiQuery<{ problems?: Finding[] }>('/v1/computing/status', STATUS_POLL_MS).data?.problems ?? []
  if (list.data === undefined) return list.error === null ? <LoadingIndicator /> : <FailureNotice error={list.error} />
  const jobs = list.data.data.map(job => live.get(job.id) ?? job)
  const listed = new Set(jobs.map(({ id }) => id))
  const older = (open.data?.data ?? []).filter(({ id }) => !listed.has(id)).map(job => live.get(job.id) ?? job)
  const all = [...jobs, ...older]
  const machines = [...(seen?.values() ?? [])]
  const running = all.filter(job => isRunning(job) && stateOf(job) !== 'STALLED' && !isQueued(job))
  const problems = [...findings.flatMap(problemOfCoordinator), ...problemsOf(all, machines)]
  return (
    <>
      <PageHead
        title="Home"
        about={summary(running, machines)}
        commands={{ Status: 'nightshift status', 'All machines': 'nightshift node list' }}
      >
        <Button component={Link} href="/new" leftSection={<Plus size={16} />}>
          New job
        </Button>
      </PageHead>
      <Stack gap="lg">
        {jobs.length === 0 && <Welcome />}
        {problems.length > 0 && (
          <Panel title="Needs attention">
            <Stack gap="sm">
              {problems.slice(0, MAX_PROBLEMS).map(({ href, tone, state, title, text }) => (
                <div key={href + title} className="attention">
                  <State tone={tone}>{state}</State>
                  <div>
                    <RowLink href={href}>{title}</RowLink>
                    <MutedText lineClamp={2}>{text}</MutedText>
                  </div>
                </div>
              ))}
              {problems.length > MAX_PROBLEMS && (
                <MutedText>
                  And {count(problems.length - MAX_PROBLEMS)} more: see <Link href="/jobs">all jobs</Link> and{' '}
                  <Link href="/machines">all machines</Link>.
                </MutedText>
              )}
            </Stack>
          </Panel>
        )}
        {running.length > 0 && (
          <SimpleGrid cols={{ base: 1, md: 2 }} spacing="lg">
            <Panel title="Running now">
              <Stack gap="lg">
                {running.slice(0, 5).map(job => (
                  <RunningJob key={job.id} job={job} />
                ))}
              </Stack>
            </Panel>
            <Panel title="Chunks per second" aside={<Text className="numbers">{short(rates[1].at(-1) ?? 0)}</Text>}>
              <Suspense fallback={<LoadingIndicator />}>
                <RateChart label="Chunks per second" data={rates} />
              </Suspense>
            </Panel>
          </SimpleGrid>
        )}
        <Panel title="Machines" aside={<AddMachineButton />}>
          {seen === undefined ? (
            <LoadingIndicator />
          ) : machines.length === 0 ? (
            <MutedText>No machine has joined yet. Add the first one: jobs wait until there is one.</MutedText>
          ) : (
            <MachineGrid machines={machines} />
          )}
        </Panel>
        {jobs.length > 0 && (
          <Panel title="Latest jobs" aside={<Link href="/jobs">All jobs</Link>}>
            <DataTable label="Latest jobs" rows={jobs} {...table} />
          </Panel>
        )}
      </Stack>
    </>
  )
}

function summary(running: readonly ListedJob[], machines: readonly MachineView[]): string {
  const connected = machines.filter(machine => machine.connected)
  const busy = connected.filter(machine => machine.running > 0)
  if (connected.length === 0) return 'No machine is connected.'
  const banned = connected.filter(machine => machine.banned && machine.running === 0).length
  const idle = connected.length - busy.length - banned
  const bans = banned > 0 ? `, ${count(banned)} banned` : ''
  if (busy.length + running.length === 0) return `${countOf(idle, 'machine')} ready${bans}, nothing to do.`
  const what = running.length === 0 ? 'for others' : `on ${countOf(running.length, 'job')}`
  return `${countOf(busy.length, 'machine')} at work ${what}${idle > 0 ? `, ${count(idle)} idle` : ''}${bans}.`
}

function RunningJob({ job }: { job: ListedJob }) {
  const { run } = job
  const left = run?.etaMs === undefined ? '' : `, ${duration(run.etaMs)} left`
  return (
    <div>
      <Group justify="space-between" wrap="nowrap" mb={8}>
        <RowLink href={`/jobs/${job.id}`}>{job.name}</RowLink>
        <JobStateBadge job={job} />
      </Group>
      <JobProgressBar job={job} />
      <MutedText mt={6} className="numbers">
        {!isOpenEnded(run) && `${count(run?.chunks.done ?? 0)} of ${countOf(run?.chunks.total ?? 0, 'chunk')}${left}, `}
        {byc(run?.cost ?? 0)}
      </MutedText>
    </div>
  )
}

interface Problem {
  readonly href: string
  readonly tone: Tone
  readonly state: string
  readonly title: string
  readonly text: string
}

const DAY_MS = 86_400_000

/** Jobs and machines that need attention. */
const problemsOf = (jobs: readonly ListedJob[], machines: readonly MachineView[]): readonly Problem[] =>
  [...jobs.map(problemOfJob), ...machines.map(problemOfMachine)].filter(it => it !== undefined)

function problemOfCoordinator({ code, severity, text, remedy = '' }: Finding): readonly Problem[] {
  // each of these machines has a row of its own
  if (code === 'MACHINE_AWAY' || code === 'WORKER_BANNED') return []
  const href = code === 'JOB_WAITING' ? '/jobs' : '/machines'
  const [tone, state] = severity === 'broken' ? (['bad', 'Broken'] as const) : (['waiting', 'Warning'] as const)
  return [{ href, tone, state, title: sentence(text), text: sentence(remedy) }]
}

function problemOfJob(job: ListedJob): Problem | undefined {
  const { id, name: title, run } = job
  const href = `/jobs/${id}`
  if (run?.reason !== undefined && (run.state === 'STALLED' || run.reason.code === 'PREDECESSOR_FAILED'))
    return { href, tone: 'waiting', state: run.isPaused ? 'Paused' : 'Waiting', title, text: sentence(run.reason.text) }
  if (run?.state === 'FAILED' && Date.now() - (run.endedAt ?? 0) < DAY_MS)
    return { href, tone: 'bad', state: 'Failed', title, text: sentence(run.error?.message ?? job.errorMessage) }
  return undefined
}

function problemOfMachine(machine: MachineView): Problem | undefined {
  const href = `/machines/${machine.peer}`
  if (!machine.connected && machine.own && Date.now() - (machine.since ?? 0) < 7 * DAY_MS)
    return {
      href,
      tone: 'quiet',
      state: 'Offline',
      title: `${nameOf(machine)} is offline`,
      text: `Last seen ${since(machine.since)}. Turn it on, or run "nightshift doctor" there to find the cause.`
    }
  if (machine.banned)
    return { href, tone: 'bad', state: 'Banned', title: nameOf(machine), text: machineStatusLabel(machine) }
  return undefined
}

/** First-run panel that offers the sample job. */
function Welcome() {
  const [, go] = useLocation()
  const [error, setError] = useState<unknown>()
  const [isStarting, setIsStarting] = useState(false)
  const start = async (): Promise<void> => {
    setIsStarting(true)
    await requestApi<{ job: ListedJob }>('POST', '/v1/computing/sample').then(
      ({ job }) => go(`/jobs/${job.id}`),
      setError
    )
    setIsStarting(false)
  }
  return (
    <section className="panel welcome" aria-label="Welcome">
      <Title order={2} fz="1.35rem">
        Welcome to the night shift
      </Title>
      <Text mt={6} maw={560}>
        Your machines can now share large jobs. Try the sample first: it splits an image into 25 tiles, renders them on
        your machines and assembles the result. It takes about a minute.
      </Text>
      <Group mt="lg">
        <Button size="md" leftSection={<Play size={17} />} loading={isStarting} onClick={() => void start()}>
          Run the sample
        </Button>
        <Button size="md" variant="default" component={Link} href="/new">
          Create a job
        </Button>
      </Group>
      {error !== undefined && <FailureNotice error={error} />}
    </section>
  )
}
