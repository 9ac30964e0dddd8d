import { Text } from '@mantine/core'
import { Link } from 'wouter'
import { shortPeer } from '../../model/labels.ts'
import { useApiQuery } from '../data.ts'
import { isSharedName, useLiveState } from '../live.ts'
import type { MachineView } from '../../coordinator/reports/views.ts'
import { type Column, RowLink } from './data-table.tsx'
import { sentence } from './states.tsx'
import { countOf, since } from '../format.ts'

/** Larger machines show their full slot count only as text. */
const MAX_WINDOWS = 32

/** Draws each machine as a house, with a lit window per running task. */
export function MachineGrid({ machines }: { machines: readonly MachineView[] }) {
  return (
    <div className="houses">
      {sortMachines(machines).map(machine => (
        <Link key={machine.peer} href={`/machines/${machine.peer}`} className="house" data-away={!machine.connected}>
          <Text size="sm" fw={600} style={{ overflowWrap: 'anywhere' }}>
            {nameOf(machine)}
          </Text>
          <span className="windows" aria-hidden>
            {Array.from({ length: Math.min(MAX_WINDOWS, Math.max(machine.slots, machine.running)) }, (_, i) => (
              <i key={i} data-lit={i < machine.running || undefined} />
            ))}
          </span>
          <Text size="xs" className="condition">
            {machineStatusLabel(machine)}
          </Text>
        </Link>
      ))}
    </div>
  )
}

/** Connected machines first, then by name. */
export const sortMachines = (machines: readonly MachineView[]): readonly MachineView[] =>
  [...machines].sort((a, b) => Number(b.connected) - Number(a.connected) || nameOf(a).localeCompare(nameOf(b)))

/** Adds the short id where the name alone is ambiguous. */
export function nameOf({ name, peer }: MachineView): string {
  if (name === '') return `Machine ${shortPeer(peer)}`
  return isSharedName(name) ? `${name} (${shortPeer(peer)})` : name
}

export function MachineLink({ peer }: { peer: string }) {
  const machine = useLiveState().machines?.get(peer)
  if (machine === undefined) return <UnlistedMachine peer={peer} />
  return (
    <RowLink href={`/machines/${peer}`} title={nameOf(machine)}>
      {nameOf(machine)}
    </RowLink>
  )
}

/** The coordinator runs chunks too, but has no machine page. */
function UnlistedMachine({ peer }: { peer: string }) {
  const self = useApiQuery<{ peerId: string }>('/v1/computing/status').data?.peerId
  return <span>{peer === self ? 'Coordinator' : `Machine ${shortPeer(peer)}`}</span>
}

export const MACHINE_COLUMN: Column<{ readonly worker: string }> = {
  title: 'Machine',
  show: ({ worker }) => <MachineLink peer={worker} />
}

export function machineStatusLabel(machine: MachineView): string {
  if (machine.banned) return 'Banned for wrong results'
  if (machine.dismissed && machine.running === 0) return 'Gets no more work'
  if (!machine.connected) return `Offline${machine.since === undefined ? '' : `, last seen ${since(machine.since)}`}`
  if (machine.refusal !== undefined) return 'Declines work from this coordinator'
  if (machine.suspended?.code === 'OWNER_PAUSED') return 'Paused by its owner'
  if (machine.suspended !== undefined) return sentence(machine.suspended.text).slice(0, -1)
  if (machine.running > 0)
    return machine.dismissed
      ? `Finishing ${countOf(machine.running + machine.queued, 'chunk')}`
      : `Running ${machine.running} of ${machine.slots}${machine.queued > 0 ? `, ${machine.queued} queued` : ''}`
  return machine.slots === 0 ? 'Getting ready' : 'Idle'
}
