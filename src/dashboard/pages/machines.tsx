import { Button, Group, Menu, Stack, Text } from '@mantine/core'
import { Cpu, Ellipsis } from 'lucide-react'
import { Link } from 'wouter'
import type { MachineRecord, MachineView } from '../../coordinator/reports/views.ts'
import { publicNamesText } from '../../model/lab-page.ts'
import { shortPeer } from '../../model/labels.ts'
import { isNotFoundError } from '../connection.ts'
import { useApiQuery, useMe } from '../data.ts'
import { useLiveState } from '../live.ts'
import { act } from '../parts/act.ts'
import { AddMachineButton } from '../parts/add-machine.tsx'
import { machineStatusLabel, MachineGrid, sortMachines, nameOf } from '../parts/machine-grid.tsx'
import { State } from '../parts/job-state.tsx'
import { type Column, DataTable, RowLink } from '../parts/data-table.tsx'
import { Facts, NotFoundPage, PageHead, Panel, StatTile, TitledTable } from '../parts/shell.tsx'
import { Empty, LoadingIndicator, Notice, QueryView, sentence } from '../parts/states.tsx'
import { byc, count, countOf, gpuCount, memory, moment, PLATFORM_LABELS, since, type Tone } from '../format.ts'
import { LoadPanels } from './machine-load.tsx'
import { ALL_JOBS, describeRestriction } from '../../model/restriction.ts'
import { versionText } from '../../model/versions.ts'
import { RefusedMachines } from './refused-machines.tsx'

function stateOf(machine: MachineView): readonly [word: string, tone: Tone] {
  // a ban for one app or member leaves it other work
  if (machine.banned) return [machine.restrictions[0]?.scope === ALL_JOBS ? 'Banned' : 'Partly banned', 'bad']
  if (machine.dismissed) return ['Dismissed', 'quiet']
  if (!machine.connected) return ['Offline', 'quiet']
  if (machine.suspended !== undefined) return ['Paused', 'waiting']
  if (machine.refusal !== undefined) return ['Declining', 'waiting']
  return machine.running > 0 ? ['Busy', 'busy'] : ['Idle', 'good']
}

function MachineState({ machine }: { machine: MachineView }) {
  const [word, tone] = stateOf(machine)
  return <State tone={tone}>{word}</State>
}

const GPU_COLUMN: Column<MachineView> = {
  title: 'GPUs in use',
  show: ({ gpus, gpusInUse }) => (gpus.length === 0 ? '' : `${gpuCount(gpusInUse)} of ${gpus.length}`),
  isNumber: true,
  isExtra: true
}

const columnsFor = (isOwner: boolean, hasGpus: boolean): readonly Column<MachineView>[] => [
  { title: 'Machine', show: machine => <RowLink href={`/machines/${machine.peer}`}>{nameOf(machine)}</RowLink> },
  { title: 'State', show: machine => <MachineState machine={machine} />, width: 140 },
  {
    title: 'Owner',
    show: machine => {
      if (machine.own) return isOwner ? 'yours' : 'the owner’s'
      // These names are untrusted, and could be "yours".
      const name = publicNamesText(machine) || machine.operator
      return name === '' ? 'third party' : `third party: ${name}`
    },
    isExtra: true
  },
  {
    title: 'Running',
    show: ({ running, slots }) => (slots === 0 ? '' : `${running} of ${slots}`),
    isNumber: true,
    isExtra: true
  },
  ...(hasGpus ? [GPU_COLUMN] : []),
  { title: 'Cores', show: ({ cores }) => (cores === 0 ? '' : count(cores)), isNumber: true, isExtra: true },
  {
    title: 'Memory',
    show: ({ memoryMiB }) => (memoryMiB === 0 ? '' : memory(memoryMiB)),
    isNumber: true,
    isExtra: true
  },
  { title: 'Accepted', show: ({ accepted }) => count(accepted), isNumber: true, isExtra: true },
  { title: 'Strikes', show: ({ strikes }) => (strikes === 0 ? '' : count(strikes)), isNumber: true, isExtra: true },
  { title: 'Earned', show: ({ own, earned }) => (own ? '' : byc(earned)), isNumber: true, isExtra: true },
  { title: 'Last seen', show: ({ connected, since: at }) => (connected ? 'now' : since(at)), isNumber: true }
]

export function MachinesPage() {
  const { isOwner } = useMe()
  const { machines: seen } = useLiveState()
  const machines = sortMachines([...(seen?.values() ?? [])])
  const onlineMachines = machines.filter(({ connected }) => connected)
  const cores = onlineMachines.reduce((sum, machine) => sum + machine.cores, 0)
  return (
    <>
      <PageHead
        title="Machines"
        about={
          onlineMachines.length === 0
            ? undefined
            : `${countOf(onlineMachines.length, 'machine')} online, with ${countOf(cores, 'core')}`
        }
        commands={{
          'All machines': 'nightshift node list',
          'Capacity and reputation': 'nightshift node list --show capacity,reputation'
        }}
      >
        <AddMachineButton isMain />
      </PageHead>
      {seen === undefined ? (
        <LoadingIndicator />
      ) : machines.length === 0 ? (
        <Panel>
          <Empty icon={<Cpu />} title="No machine has joined yet">
            Add the first one with the button above. Jobs wait until there is one.
          </Empty>
        </Panel>
      ) : (
        <Stack gap="lg">
          <Panel title="Right now">
            <MachineGrid machines={machines} />
          </Panel>
          <Panel>
            <DataTable
              label="Machines"
              rows={machines}
              columns={columnsFor(
                isOwner,
                machines.some(({ gpus }) => gpus.length > 0)
              )}
              idOf={({ peer }) => peer}
              href={({ peer }) => `/machines/${peer}`}
            />
          </Panel>
        </Stack>
      )}
      <Stack mt="lg">
        <RefusedMachines />
      </Stack>
    </>
  )
}

function Actions({ machine }: { machine: MachineView }) {
  const { peer, own, dismissed } = machine
  const name = nameOf(machine)
  const path = `/v1/computing/machines/${peer}`
  const dismiss = (done: string, atOnce: boolean): void => void act('PUT', `${path}/dismissed`, done, { atOnce })
  return (
    <>
      {(machine.strikes > 0 || machine.restrictions.length > 0) && (
        <Button
          variant="default"
          onClick={() => {
            if (confirm(`Lift the strikes and bans of ${name}? This cannot be undone.`))
              void act('POST', `${path}/pardon`, `${name} has no strikes or bans now`)
          }}
        >
          Pardon
        </Button>
      )}
      {dismissed && (
        <Button onClick={() => void act('DELETE', `${path}/dismissed`, `${name} gets work again`)}>Reinstate</Button>
      )}
      <Menu position="bottom-end">
        <Menu.Target>
          <Button variant="default" px={10} aria-label="More">
            <Ellipsis size={17} />
          </Button>
        </Menu.Target>
        <Menu.Dropdown>
          <Menu.Item
            onClick={() =>
              void act(
                own ? 'DELETE' : 'PUT',
                `${path}/own`,
                own ? `${name} is no longer one of your own machines` : `${name} is one of your own machines`
              )
            }
          >
            {own ? 'Unmark as own' : 'Mark as own'}
          </Menu.Item>
          {!dismissed && (
            <>
              <Menu.Item onClick={() => dismiss(`${name} will finish its tasks and get no new ones`, false)}>
                Dismiss after current tasks
              </Menu.Item>
              <Menu.Item color="red" onClick={() => dismiss(`Tasks of ${name} are being reassigned`, true)}>
                Dismiss immediately
              </Menu.Item>
            </>
          )}
        </Menu.Dropdown>
      </Menu>
    </>
  )
}

/** Result counts by app name, summed over all of an app's hashes. */
function byName(passes: MachineRecord['passes']): readonly (readonly [app: string, results: number])[] {
  const found = new Map<string, number>()
  for (const [app, results] of Object.entries(passes)) {
    const name = app.replace(/:[0-9a-f]+$/, '')
    found.set(name, (found.get(name) ?? 0) + results)
  }
  return [...found]
}

export function MachinePage({ peer }: { peer: string }) {
  const record = useApiQuery<MachineRecord>(`/v1/computing/machines/${encodeURIComponent(peer)}`, 5000)
  const live = useLiveState().machines?.get(peer)
  if (isNotFoundError(record.error)) return <NotFoundPage what="machine" href="/machines" place="All machines" />
  return <QueryView of={record}>{known => <MachineDetails {...known} machine={live ?? known.machine} />}</QueryView>
}

function MachineDetails({ machine, passes, incidents }: MachineRecord) {
  const { isAdmin } = useMe()
  return (
    <>
      <PageHead
        title={nameOf(machine)}
        about={
          <Group gap="xs">
            <MachineState machine={machine} />
            {machineStatusLabel(machine) !== stateOf(machine)[0] && (
              <Text size="sm">{machineStatusLabel(machine)}</Text>
            )}
          </Group>
        }
        commands={{
          Details: `nightshift node describe ${shortPeer(machine.peer)}`,
          'Mark as own': `nightshift node own ${shortPeer(machine.peer)}`,
          'Unmark as own': `nightshift node own ${shortPeer(machine.peer)} --remove`,
          Pardon: `nightshift node pardon ${shortPeer(machine.peer)}`,
          Dismiss: `nightshift node dismiss ${shortPeer(machine.peer)}`,
          Reinstate: `nightshift node dismiss ${shortPeer(machine.peer)} --remove`
        }}
      >
        {isAdmin && <Actions machine={machine} />}
      </PageHead>
      <Stack gap="lg">
        {machine.restrictions.map((restriction, i) => (
          <Notice key={i} tone={restriction.reason.code === 'BANNED' ? 'bad' : 'waiting'}>
            {sentence(describeRestriction(restriction))}
          </Notice>
        ))}
        {!machine.connected && !machine.banned && (
          <Panel title="Offline">
            <Text size="sm">
              Last seen {since(machine.since)}. Check its power and network, and run <code>nightshift doctor</code> on
              it for a diagnosis. Its unfinished chunks went to other machines.
            </Text>
          </Panel>
        )}
        {machine.refusal !== undefined && (
          <Panel title="Why it declines work">
            <Text size="sm">{sentence(machine.refusal.text)}</Text>
          </Panel>
        )}
        <Panel>
          <div className="figures">
            <StatTile name="Running" of={count(machine.slots)}>
              {count(machine.running)}
            </StatTile>
            {machine.gpus.length > 0 && (
              <StatTile name="GPUs in use" of={count(machine.gpus.length)}>
                {gpuCount(machine.gpusInUse)}
              </StatTile>
            )}
            <StatTile name="Queued">{count(machine.queued)}</StatTile>
            <StatTile name={incidents.length === 0 ? 'Accepted results' : 'Accepted since its last strike'}>
              {count(machine.accepted)}
            </StatTile>
            <StatTile name="Strikes in force">{count(machine.strikes)}</StatTile>
            <StatTile name={machine.own ? 'Worked for you' : 'Earned'}>{byc(machine.earned)}</StatTile>
          </div>
        </Panel>
        {machine.connected && <LoadPanels machine={machine} />}
        <Panel title="Resources">
          <Facts
            facts={{
              'Public name': publicNamesText(machine) || undefined,
              Version: versionText(machine) || 'not known',
              CPU: `${machine.cpuModel || 'not known'}, ${countOf(machine.cores, 'core')}`,
              Memory: memory(machine.memoryMiB),
              Disk: memory(machine.diskMiB),
              GPUs: machine.gpus.length === 0 ? undefined : machine.gpus.join(', '),
              Platforms:
                machine.platforms.map(platform => PLATFORM_LABELS[platform] ?? platform).join(', ') || 'nothing yet',
              Trust: machine.own
                ? 'your own machine'
                : machine.trusted
                  ? 'allowlisted'
                  : 'untrusted; results are verified',
              'Free until': machine.freeUntil === undefined ? undefined : moment(machine.freeUntil),
              Id: <code>{machine.peer}</code>
            }}
          />
        </Panel>
        <TitledTable
          title="Trust by app"
          label="Apps"
          rows={byName(passes)}
          idOf={([app]) => app}
          columns={[
            { title: 'App', show: ([app]) => app },
            { title: 'Results that count for it', isNumber: true, show: ([, times]) => count(times) }
          ]}
        />

        <TitledTable
          title="Incidents, including those that no longer count"
          label="Incidents"
          rows={incidents}
          idOf={incident => JSON.stringify(incident)}
          columns={[
            { title: 'Time', show: ({ at }) => moment(at), width: 140 },
            {
              title: 'Reason',
              show: ({ jobId, chunk, reason }) => (
                <>
                  {sentence(reason.text)} <Link href={`/jobs/${jobId}`}>Chunk {count(chunk)} of this job</Link>
                </>
              )
            }
          ]}
        />
      </Stack>
    </>
  )
}
