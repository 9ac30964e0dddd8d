import { Button, Checkbox, Group, Stack, Text, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useInputState } from '@mantine/hooks'
import type { InvitationView } from '../../service/invitations.ts'
import { requestApi } from '../connection.ts'
import { useApiQuery } from '../data.ts'
import { Command } from './command.tsx'
import { FailureNotice, MutedText, QueryView } from './states.tsx'

const PATH = '/v1/auth/invitations'

/** Shows the newest valid invitation, or a form that makes the first. */
export function InviteVolunteers({ isPrivate }: { isPrivate: boolean }) {
  const listed = useApiQuery<{ invitations: readonly InvitationView[] }>(PATH)
  const [name, setName] = useInputState('')
  const [web, setWeb] = useInputState(false)
  const create = useMutation({
    mutationFn: async () => await requestApi<InvitationView>('POST', PATH, { name, web }),
    onSuccess: async () => await listed.refetch()
  })
  if (isPrivate)
    return (
      <Stack>
        <Text size="sm">This coordinator is a private network. For volunteers, start a public one beside it:</Text>
        <Command text="nightshift invite --data ~/public --name Lab" />
      </Stack>
    )
  return (
    <QueryView of={listed}>
      {({ invitations }) => {
        const valid = invitations.findLast(({ revoked, expiresAt = Infinity }) => !revoked && expiresAt > Date.now())
        return valid === undefined ? (
          <Stack>
            <Group align="flex-end">
              <TextInput label="Name that volunteers see" maxLength={64} value={name} onChange={setName} />
              <Button disabled={name.trim() === ''} loading={create.isPending} onClick={() => create.mutate()}>
                Make an invitation
              </Button>
            </Group>
            <Checkbox
              label="Serve a public page, where anyone can lend a browser tab"
              checked={web}
              onChange={setWeb}
            />
            {create.error !== null && <FailureNotice error={create.error} />}
          </Stack>
        ) : (
          <Stack>
            <Text size="sm">A volunteer installs Nightshift, and pastes this to work for {valid.name}:</Text>
            <Command text={`nightshift lend ${valid.invitation}`} />
            <Text size="sm">
              {valid.link === undefined
                ? 'For a page where anyone can lend a browser tab, run:'
                : 'Anyone can lend a browser tab at:'}
            </Text>
            <Command text={valid.link ?? 'nightshift invite --web'} />
            <MutedText>You can publish an invitation. Volunteers can read the chunks that they run.</MutedText>
          </Stack>
        )
      }}
    </QueryView>
  )
}
