import { Button, Group, Menu, Stack, Text } from '@mantine/core'
import { Moon, Pause, Play } from 'lucide-react'
import { coordinatorLabel } from '../../../model/invitation.ts'
import type { CoordinatorAccount, DayOfWork, WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { act } from '../../parts/act.ts'
import { Bars, lastDays } from '../../parts/bars.tsx'
import { State } from '../../parts/job-state.tsx'
import { DataTable } from '../../parts/data-table.tsx'
import { StatTile, PageHead, Panel } from '../../parts/shell.tsx'
import { QueryView, Empty, Notice, MutedText, sentence } from '../../parts/states.tsx'
import { byc, bytes, count, duration, memory, moment, short, shortId, type Tone } from '../../format.ts'
import { WorkHistoryPanel } from './history.tsx'
import { describeRestriction } from '../../../model/restriction.ts'

const DAYS = 14

const STATES: Readonly<Record<WorkerStatus['state'], readonly [word: string, tone: Tone, sentence: string]>> = {
  working: ['Working', 'busy', 'Running tasks within your limits.'],
  ready: ['Ready', 'good', 'Waiting for work.'],
  reduced: ['Throttled', 'waiting', 'Running at reduced capacity.'],
  suspended: ['Paused', 'waiting', 'Not running any tasks.'],
  finishing: ['Finishing', 'waiting', 'Finishing current tasks and accepting no new ones.'],
  draining: ['Draining', 'waiting', 'Finishing current tasks before shutting down.']
}

export function WorkerHomePage({ status }: { status: WorkerStatus }) {
  const { state, reason, until, running, today, allowance, containersRefused } = status
  const [word, tone, what] = STATES[state]
  const { data: days } = useApiQuery<{ days: readonly DayOfWork[] }>('/v1/owner/days', 10_000)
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
        <PauseButton isStopped={state === 'draining' || BY_OWNER.has(reason?.code ?? '')} />
      </PageHead>
      <Stack gap="lg">
        <StandingNotices status={status} />
        {containersRefused !== undefined && (
          <Notice tone="quiet" title="This worker runs no containers of other people">
            {sentence(containersRefused.text)} To allow them, {containersRefused.remedy}.
          </Notice>
        )}
        {status.containersUnenforced !== undefined && (
          <Notice tone="quiet" title="Containers run without cgroups">
            {sentence(status.containersUnenforced)}
          </Notice>
        )}
        {status.gpusRefused !== undefined && (
          <Notice tone="quiet" title="This worker lends no GPU to other people">
            {sentence(status.gpusRefused.text)} To lend it, {status.gpusRefused.remedy}.
          </Notice>
        )}
        <Panel>
          <div className="figures">
            <StatTile name="Earned today">{byc(today.earned)}</StatTile>
            <StatTile name="Accepted today">{count(today.accepted)}</StatTile>
            {today.rejected > 0 && <StatTile name="Rejected today">{count(today.rejected)}</StatTile>}
            <StatTile name="Running" of={count(allowance.tasks)}>
              {count(running.length)}
            </StatTile>
            <StatTile name="Queued">{count(status.queued)}</StatTile>
            <StatTile name="Pending payment">{byc(status.pending)}</StatTile>
          </div>
        </Panel>
        <Panel title="Running now">
          {running.length === 0 ? (
            <MutedText>Nothing.</MutedText>
          ) : (
            <DataTable
              label="Running now"
              rows={running}
              idOf={({ job, chunk, epoch }) => `${job} ${chunk} ${epoch}`}
              columns={[
                { title: 'Job', show: ({ job }) => shortId(job) },
                { title: 'Chunk', isNumber: true, show: ({ chunk }) => count(chunk) },
                {
                  title: 'Coordinator',
                  isExtra: true,
                  show: ({ coordinator }) => coordinatorLabel(coordinator, status.coordinatorNames?.[coordinator])
                },
                { title: 'Running for', isNumber: true, show: ({ runningMs }) => duration(runningMs) }
              ]}
            />
          )}
        </Panel>
        {Object.entries(status.coordinatorDescriptions ?? {}).map(([peer, description]) => (
          <Panel key={peer} title={`About ${coordinatorLabel(peer, status.coordinatorNames?.[peer])}`}>
            {description}
          </Panel>
        ))}
        <WorkHistoryPanel status={status} />
        <Panel title="Resource usage">
          <ResourceUsage status={status} />
          <MutedText mt="md">
            The machine has {cores(status.capacity.cores)} and {memory(status.capacity.memoryMiB)} of memory.
            {status.platforms.includes('docker') && ' The memory of Docker and Podman containers is not counted here.'}
          </MutedText>
        </Panel>
        <Panel title="Earned by day, in BYC">
          {days === undefined || days.days.every(({ earned }) => Number(earned) === 0) ? (
            <MutedText>Nothing yet. Work for your own coordinator is recorded there, but not paid.</MutedText>
          ) : (
            <Bars
              label="Earned by day"
              bars={lastDays(DAYS, day => Number(days.days.find(({ date }) => date === day)?.earned ?? 0), short)}
            />
          )}
        </Panel>
        <Coordinators />
      </Stack>
    </>
  )
}

/** Bans, exclusions and the latest rejected result, by coordinator. */
function StandingNotices({ status }: { status: WorkerStatus }) {
  return status.coordinators.map(({ peer, restrictions = [], lastRejection: last }) => {
    if (restrictions.length === 0 && last === undefined) return null
    const isBanned = restrictions.some(({ reason }) => reason.code === 'BANNED')
    return (
      <Notice
        key={peer}
        tone={isBanned ? 'bad' : 'waiting'}
        title={`At ${coordinatorLabel(peer, status.coordinatorNames?.[peer])}`}
      >
        {restrictions.map((restriction, i) => (
          <div key={i}>{sentence(describeRestriction(restriction))}</div>
        ))}
        {last !== undefined && (
          <div>
            A result was rejected ({moment(last.at)}). {sentence(last.reason.text)}
          </div>
        )}
        {isBanned && (
          <div>
            The operator of that coordinator can lift a ban with <code>nightshift node pardon</code>.
          </div>
        )}
      </Notice>
    )
  })
}

const HOUR_MS = 3_600_000

/** Milliseconds until 07:00 tomorrow. */
function untilTomorrow(): number {
  const morning = new Date()
  morning.setDate(morning.getDate() + 1)
  morning.setHours(7, 0, 0, 0)
  return morning.getTime() - Date.now()
}

/** Pause reasons that the owner can clear by resuming. */
const BY_OWNER: ReadonlySet<string> = new Set(['OWNER_PAUSED', 'FINISHING'])

function PauseButton({ isStopped }: { isStopped: boolean }) {
  const pause = (done: string, forMs?: number): void =>
    void act('POST', '/v1/owner/pause', done, forMs === undefined ? {} : { forMs })
  if (isStopped)
    return (
      <Button leftSection={<Play size={16} />} onClick={() => void act('POST', '/v1/owner/resume', 'Resumed')}>
        Resume
      </Button>
    )
  return (
    <Menu position="bottom-end">
      <Menu.Target>
        <Button variant="default" leftSection={<Pause size={16} />}>
          Pause
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        <Menu.Item onClick={() => pause('Paused for an hour', HOUR_MS)}>For an hour</Menu.Item>
        <Menu.Item
          leftSection={<Moon size={14} />}
          onClick={() => pause('Paused until tomorrow morning', untilTomorrow())}
        >
          Until tomorrow
        </Menu.Item>
        <Menu.Item onClick={() => pause('Paused until you resume')}>Until resumed</Menu.Item>
        <Menu.Divider />
        <Menu.Item onClick={() => void act('POST', '/v1/owner/finish', 'Finishing current tasks')}>
          After current tasks
        </Menu.Item>
      </Menu.Dropdown>
    </Menu>
  )
}

const cores = (value: number): string => `${short(value)} ${value === 1 ? 'core' : 'cores'}`

interface Measure {
  readonly name: string
  readonly used: number
  readonly max: number
  readonly text: string
}

/** Resource usage of the worker and its tasks against the owner's limits. */
function ResourceUsage({ status: { allowance, seen, rules } }: { status: WorkerStatus }) {
  const gib = 1024 ** 3
  const usedBytes = useApiQuery<{ usedBytes?: number }>('/v1/owner/memory', 3000).data?.usedBytes
  const limit = rules?.traffic?.gib
  const measures: readonly Measure[] = [
    {
      name: 'CPU',
      used: seen.ownCores ?? 0,
      max: allowance.cores,
      text: `${seen.ownCores === undefined ? '' : `${short(seen.ownCores)} of `}${cores(allowance.cores)} allowed`
    },
    {
      name: 'Memory',
      used: usedBytes ?? 0,
      max: allowance.memoryMiB * 1024 ** 2,
      text: `${usedBytes === undefined ? '' : `${bytes(usedBytes)} of `}${memory(allowance.memoryMiB)} allowed`
    },
    ...(rules === undefined
      ? []
      : [
          {
            name: 'Disk',
            used: seen.diskBytes,
            max: rules.diskGib * gib,
            text: `${bytes(seen.diskBytes)} of ${bytes(rules.diskGib * gib)} allowed`
          }
        ]),
    {
      name: 'Traffic',
      used: seen.trafficBytes,
      max: limit === undefined ? 0 : limit * gib,
      text: `${bytes(seen.trafficBytes)}${limit === undefined ? ', no limit' : ` of ${bytes(limit * gib)} allowed`}`
    }
  ]
  return (
    <div className="measures">
      {measures.map(({ name, used, max, text }) => (
        <div key={name}>
          <Group justify="space-between" mb={6}>
            <Text size="sm" fw={550}>
              {name}
            </Text>
            <MutedText className="numbers">{text}</MutedText>
          </Group>
          <div
            className="bar"
            role="meter"
            aria-label={name}
            aria-valuemin={0}
            aria-valuemax={100}
            aria-valuenow={max === 0 ? 0 : Math.min(100, Math.round((used / max) * 100))}
            aria-valuetext={text}
          >
            <span style={{ width: `${max === 0 ? 0 : Math.min(100, (used / max) * 100)}%` }} />
          </div>
        </div>
      ))}
    </div>
  )
}

function Coordinators() {
  const accounts = useApiQuery<{ coordinators: readonly CoordinatorAccount[] }>('/v1/wallet/coordinators', 5000)
  return (
    <Panel title="Coordinators it works for">
      <QueryView of={accounts}>
        {({ coordinators }) =>
          coordinators.length === 0 ? (
            <Empty title="None yet">
              Accept an invitation with <code>nightshift lend INVITATION</code>.
            </Empty>
          ) : (
            <DataTable
              label="Coordinators"
              rows={coordinators}
              idOf={({ coordinator }) => coordinator}
              columns={[
                { title: 'Coordinator', show: ({ coordinator, name }) => coordinatorLabel(coordinator, name) },
                {
                  title: 'State',
                  show: ({ admitted, connected, unfair, rejection }) => {
                    const why = rejection ?? unfair
                    if (why !== undefined) return sentence(why.text)
                    return (
                      <State tone={admitted ? 'good' : 'quiet'}>
                        {admitted ? 'Connected' : connected ? 'Connecting' : 'Offline'}
                      </State>
                    )
                  }
                },
                { title: 'Earned there', isNumber: true, show: ({ earned }) => byc(earned) },
                { title: 'Not paid yet', isNumber: true, isExtra: true, show: ({ exposure }) => byc(exposure) }
              ]}
            />
          )
        }
      </QueryView>
    </Panel>
  )
}
