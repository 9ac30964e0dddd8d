import { Box, Group, Loader, QRCode, SegmentedControl, Stack, Text } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { Plus } from 'lucide-react'
import { useState } from 'react'
import { requestApi } from '../connection.ts'
import { useApiQuery, useMe } from '../data.ts'
import { useLiveState } from '../live.ts'
import { moment } from '../format.ts'
import { Command } from './command.tsx'
import { DialogButton } from './dialog.tsx'
import { InviteVolunteers } from './invite-volunteers.tsx'
import { nameOf } from './machine-grid.tsx'
import { QueryView, MutedText } from './states.tsx'

/** Shows the two ways to add a machine. Administrators only. */
export function AddMachineButton({ isMain = false }: { isMain?: boolean }) {
  const { isAdmin } = useMe()
  if (!isAdmin) return null
  return (
    <DialogButton
      label="Add a machine"
      variant={isMain ? 'filled' : 'default'}
      size={isMain ? 'sm' : 'xs'}
      leftSection={<Plus size={isMain ? 16 : 14} />}
    >
      {() => <WaysToAdd />}
    </DialogButton>
  )
}

type Way = 'own' | 'volunteer'

const WAYS: readonly { value: Way; label: string }[] = [
  { value: 'own', label: 'A machine of yours' },
  { value: 'volunteer', label: "A volunteer's machine" }
]

const CONSEQUENCES: Readonly<Record<Way, string>> = {
  own: "A join code opens the machine's files and programs to you. Its results are trusted and unpaid.",
  volunteer: "An invitation gives no access to the machine's files. Its results are verified and paid."
}

/** A public coordinator starts with the invitation, so that a join code is not handed out by mistake. */
function WaysToAdd() {
  const status = useApiQuery<{ isPrivate: boolean }>('/v1/computing/status')
  const [chosen, choose] = useState<Way>()
  return (
    <QueryView of={status}>
      {({ isPrivate }) => {
        const way = chosen ?? (isPrivate ? 'own' : 'volunteer')
        return (
          <Stack>
            <SegmentedControl aria-label="Whose machine" value={way} onChange={choose} data={[...WAYS]} />
            <Text size="sm" fw={600}>
              {CONSEQUENCES[way]}
            </Text>
            {way === 'own' ? <HowToJoin /> : <InviteVolunteers isPrivate={isPrivate} />}
          </Stack>
        )
      }}
    </QueryView>
  )
}

/** The code is replaced this often, so that most of its one-hour lifetime remains. */
const FRESH_MS = 600_000

function HowToJoin() {
  const { machines } = useLiveState()
  // Own machines only: an untrusted worker could connect under the expected name.
  const here = [...(machines?.values() ?? [])].filter(({ connected, own }) => connected && own)
  const [before] = useState(() => new Set(here.map(({ peer }) => peer)))
  const code = useQuery({
    queryKey: ['join code'],
    staleTime: FRESH_MS,
    refetchInterval: FRESH_MS,
    queryFn: async ({ signal }) =>
      await requestApi<{ code: string; endsAt: number }>('POST', '/v1/computing/join-codes', {}, signal)
  })
  const joined = here.filter(({ peer }) => !before.has(peer))
  return (
    <QueryView of={code}>
      {({ code: text, endsAt }) => (
        <Stack>
          <Text size="sm">Install Nightshift on the other machine, and paste this there:</Text>
          <Command text={`echo ${text} | nightshift join -`} />
          <Group align="flex-start" wrap="nowrap">
            <Box visibleFrom="sm">
              <QRCode value={text} size={150} role="img" aria-label="Join code as a QR code" className="qr" />
            </Box>
            <MutedText>
              This code serves any number of machines until {moment(endsAt)}. Each of them will be trusted as yours, so
              keep the code to yourself.
            </MutedText>
          </Group>
          <div role="status">
            {joined.length === 0 ? (
              <Group gap="xs">
                <Loader size="xs" />
                <MutedText>Waiting for it to join</MutedText>
              </Group>
            ) : (
              joined.map(machine => (
                <Text key={machine.peer} fw={600} c="var(--good)">
                  {nameOf(machine)} has joined.
                </Text>
              ))
            )}
          </div>
        </Stack>
      )}
    </QueryView>
  )
}
