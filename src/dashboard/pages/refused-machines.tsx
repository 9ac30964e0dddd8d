import { Button } from '@mantine/core'
import type { RefusedMachine } from '../../model/admission.ts'
import { shortPeer } from '../../model/labels.ts'
import { useApiQuery, useMe } from '../data.ts'
import { since } from '../format.ts'
import { act } from '../parts/act.ts'
import type { Column } from '../parts/data-table.tsx'
import { TitledTable } from '../parts/shell.tsx'

const POLL_MS = 5000

function AdmitButton({ peer }: { peer: string }) {
  const admit = (): void => void act('PUT', `/v1/computing/machines/${peer}/admitted`, `${shortPeer(peer)} gets work`)
  return (
    <Button variant="default" size="xs" onClick={admit}>
      Let in
    </Button>
  )
}

const COLUMNS: readonly Column<RefusedMachine>[] = [
  { title: 'Machine', show: ({ peer }) => shortPeer(peer) },
  { title: 'Calls itself', show: ({ name }) => name },
  { title: 'Address', show: ({ host }) => host ?? '', isExtra: true },
  { title: 'Last tried', show: ({ at }) => since(at), isNumber: true, isExtra: true },
  { title: 'Action', show: ({ peer }) => <AdmitButton peer={peer} />, width: 100 }
]

/** Workers that connected without an invitation. Only administrators see them. */
export function RefusedMachines() {
  const path = useMe().isAdmin ? '/v1/computing/refused-machines' : undefined
  const { data } = useApiQuery<{ machines: readonly RefusedMachine[] }>(path, POLL_MS)
  return (
    <TitledTable
      title="Refused: no invitation"
      rows={data?.machines ?? []}
      columns={COLUMNS}
      idOf={({ peer }) => peer}
    />
  )
}
