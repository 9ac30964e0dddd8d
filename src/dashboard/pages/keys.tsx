import { Button, Group, Modal, PasswordInput, Select, Stack, Text, TextInput } from '@mantine/core'
import { KeyRound, Lock } from 'lucide-react'
import { useState } from 'react'
import { useInputState } from '@mantine/hooks'
import type { KeyView, SecretView } from '../../api/routes/accounts.ts'
import { apiUrl, requestApi } from '../connection.ts'
import { useApiQuery, useMe } from '../data.ts'
import { act, showError } from '../parts/act.ts'
import { Command } from '../parts/command.tsx'
import { DialogButton, DialogForm } from '../parts/dialog.tsx'
import { type Column, DataTable } from '../parts/data-table.tsx'
import { PageHead, Panel } from '../parts/shell.tsx'
import { QueryView, Empty, Notice, MutedText } from '../parts/states.tsx'
import { moment, since } from '../format.ts'
import { NameField } from '../parts/name-field.tsx'
import { Form } from '../parts/form.tsx'
import { quoted } from '../../model/shell-word.ts'

/** The user's API keys and storage secrets. */
export function KeysPage() {
  const { user } = useMe()
  return (
    <>
      <PageHead
        title="Keys"
        about="API keys for this coordinator, and credentials for your storage"
        commands={{
          'Create a key': 'nightshift key create laptop --expires 90d',
          'Store a secret': 'nightshift secret set my-bucket --type s3'
        }}
      />
      <Stack gap="lg">
        <Panel title="API keys">{user !== undefined && <KeyList userId={user.id} />}</Panel>
        <Secrets />
      </Stack>
    </>
  )
}

/** For an action that cannot be undone. */
function actionColumn<T>(verb: string, nameOf: (row: T) => string, action: (row: T) => unknown): Column<T> {
  const show = (row: T) => (
    <Button
      size="compact-xs"
      variant="default"
      aria-label={`${verb} ${nameOf(row)}`}
      onClick={() => confirm(`${verb} ${nameOf(row)}? This cannot be undone.`) && action(row)}
    >
      {verb}
    </Button>
  )
  return { title: verb, isNumber: true, show }
}

const LIFETIMES = [
  { value: '7', label: 'a week' },
  { value: '90', label: 'three months' },
  { value: '365', label: 'a year' },
  { value: '0', label: 'until revoked' }
]

export function KeyList({ userId }: { userId: string }) {
  const keys = useApiQuery<{ apiKeys: readonly KeyView[] }>('/v1/auth/api_keys?everybody=true')
  const [name, setName] = useInputState('')
  const [days, setDays] = useState<string | null>('90')
  const [made, setMade] = useState<string>()
  const make = async (): Promise<void> => {
    const key = { name, userId, expiresIn: days === '0' ? undefined : Number(days) * 86_400 }
    const response = await act<{ apiKey: string }>('POST', '/v1/auth/api_key', `The key ${name} was created`, key)
    // After a lost answer the form stays filled, so that another press repeats the same request.
    if (response === undefined) return
    setMade(response.apiKey)
    setName('')
  }
  return (
    <Stack>
      <QueryView of={keys}>
        {({ apiKeys }) => {
          const own = apiKeys.filter(key => key.userId === userId && !key.revoked)
          return (
            <DataTable
              label="Keys"
              rows={own}
              empty={<MutedText>There is no key yet.</MutedText>}
              idOf={({ id }) => id}
              columns={[
                { title: 'Key', show: key => key.name },
                { title: 'Created', isExtra: true, show: ({ issuedAt }) => since(issuedAt) },
                { title: 'Expires', show: ({ expiresAt }) => (expiresAt === null ? 'never' : moment(expiresAt)) },
                actionColumn<KeyView>(
                  'Revoke',
                  key => `the key ${key.name}`,
                  key => act('POST', `/v1/auth/api_keys/${key.id}/revoke`, `The key ${key.name} was revoked`)
                )
              ]}
            />
          )
        }}
      </QueryView>
      <Form onSend={make}>
        <Group align="flex-end">
          <TextInput
            label="New key"
            placeholder="What uses it, such as laptop"
            flex="1 1 180px"
            value={name}
            onChange={setName}
          />
          <Select label="Valid for" data={LIFETIMES} value={days} onChange={setDays} allowDeselect={false} w={160} />
          <Button type="submit" variant="default" disabled={name.trim() === ''} leftSection={<KeyRound size={15} />}>
            Create
          </Button>
        </Group>
      </Form>
      <Modal opened={made !== undefined} onClose={() => setMade(undefined)} title="The new key" size="lg">
        {made !== undefined && (
          <NewKeyNotice name="the person who needs it" apiKey={made} onDone={() => setMade(undefined)} />
        )}
      </Modal>
    </Stack>
  )
}

/** Shows a new key once, with instructions for using it. */
export function NewKeyNotice({ name, apiKey, onDone }: { name: string; apiKey: string; onDone: () => void }) {
  const isLocal = ['127.0.0.1', 'localhost', '[::1]'].includes(location.hostname)
  return (
    <Stack>
      <Text size="sm">
        Give this key to {name}. It is shown only now. They can sign in to the dashboard with it, or use it on their
        machine:
      </Text>
      <Command label="The key" text={apiKey} />
      <Command label="On their machine; it asks for the key" text={`nightshift login ${quoted(apiUrl())}`} />
      {isLocal && (
        <Notice tone="waiting">
          This address works on this machine only. To let others in, start the coordinator with --api-listen and a
          certificate; see the operator documentation.
        </Notice>
      )}
      <Button onClick={onDone}>Done</Button>
    </Stack>
  )
}

const TYPES = [
  { value: 's3', label: 'S3 or compatible' },
  { value: 'gcp', label: 'Google Cloud' },
  { value: 'storj', label: 'Storj' },
  { value: 'http', label: 'a web server' },
  { value: 'other', label: 'something else' }
]

function Secrets() {
  const secrets = useApiQuery<{ secrets: readonly SecretView[] }>('/v1/auth/secrets')
  return (
    <Panel
      title="Secrets"
      aside={
        <DialogButton label="Add a secret" size="xs" variant="default">
          {close => <NewSecret onDone={close} />}
        </DialogButton>
      }
    >
      <QueryView of={secrets}>
        {({ secrets: all }) =>
          all.length === 0 ? (
            <Empty icon={<Lock />} title="Nothing is stored">
              Jobs can read from buckets and write to them. Their keys are stored here, encrypted, and never shown
              again.
            </Empty>
          ) : (
            <DataTable
              label="Stored secrets"
              rows={all}
              idOf={({ id, secretType }) => `${secretType} ${id}`}
              columns={[
                { title: 'Name', show: ({ id }) => id },
                { title: 'Type', show: ({ secretType }) => secretType },
                actionColumn<SecretView>(
                  'Delete',
                  ({ id }) => `the secret ${id}`,
                  ({ id, secretType }) => act('DELETE', `/v1/auth/secrets/${secretType}/${id}`, `${id} was deleted`)
                )
              ]}
            />
          )
        }
      </QueryView>
    </Panel>
  )
}

function NewSecret({ onDone }: { onDone: () => void }) {
  const [id, setId] = useInputState('')
  const [secretType, setType] = useState<string | null>('s3')
  const [accessKey, setAccessKey] = useInputState('')
  const [secretKey, setSecretKey] = useInputState('')
  const [endpoint, setEndpoint] = useState('')
  const store = async (): Promise<void> => {
    // The list on the page may be older than a secret that was stored from a shell.
    const stored = await requestApi<{ secrets: readonly SecretView[] }>('GET', '/v1/auth/secrets').catch(showError)
    if (stored === undefined) return
    const isTaken = stored.secrets.some(other => other.id === id)
    if (isTaken && !confirm(`Replace the secret ${id}? Its old value cannot be recovered.`)) return
    const isOwnServer = secretType === 's3' && endpoint !== ''
    const secret = { id, secretType, accessKey, ...(isOwnServer ? { params: { endpoint } } : {}) }
    if ((await act('POST', '/v1/auth/secrets', `${id} was stored`, { secret, secretKey })) !== undefined) onDone()
  }
  return (
    <DialogForm verb="Store" isReady={id !== '' && secretKey !== ''} onSend={store}>
      <NameField
        label="Name"
        pattern={/^[A-Za-z0-9][\w.-]{0,63}$/}
        rule="Use up to 64 Latin letters, digits, dots and hyphens, such as my-bucket."
        value={id}
        onChange={setId}
      />
      <Select label="Type" data={TYPES} value={secretType} onChange={setType} allowDeselect={false} />
      <TextInput label="Access key" value={accessKey} onChange={setAccessKey} />
      <PasswordInput label="Secret key" required autoComplete="off" value={secretKey} onChange={setSecretKey} />
      {secretType === 's3' && (
        <TextInput
          label="Endpoint"
          description="URL of an S3-compatible service; leave empty for AWS"
          placeholder="https://"
          value={endpoint}
          onChange={event => setEndpoint(event.currentTarget.value.trim())}
        />
      )}
    </DialogForm>
  )
}
