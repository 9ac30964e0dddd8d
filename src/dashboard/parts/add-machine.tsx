import { Box, Group, Loader, QRCode, Stack, Text } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { Plus } from 'lucide-react'
import { useState } from 'react'
import { requestApi } from '../connection.ts'
import { useMe } from '../data.ts'
import { useLiveState } from '../live.ts'
import { moment } from '../format.ts'
import { Command } from './command.tsx'
import { DialogButton } from './dialog.tsx'
import { nameOf } from './machine-grid.tsx'
import { QueryView, MutedText } from './states.tsx'

/** Shows the join command for a new machine. Administrators only. */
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
      {() => <HowToJoin />}
    </DialogButton>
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
