import { Button, Group, Select, Stack, Text, Textarea } from '@mantine/core'
import { RotateCcw } from 'lucide-react'
import { useState } from 'react'
import { type CatalogItem, type ListedJob, useApiQuery, useOwnerLabel } from '../../data.ts'
import { act, showError } from '../../parts/act.ts'
import { count, shortId } from '../../format.ts'
import { Command } from '../../parts/command.tsx'
import { DialogButton } from '../../parts/dialog.tsx'
import { commandOfJob, pushCommand } from '../new-job/command-app.ts'
import type { Values } from '../../parts/schema-form.tsx'
import { SettingsFields } from './settings.tsx'

/** Runs the missing chunks, optionally with a fixed app or other settings. Completed chunks are kept. */
export function RetryButton({ job }: { job: ListedJob }) {
  return (
    <DialogButton
      label={job.run?.state === 'CANCELLED' ? 'Continue' : 'Retry failed chunks'}
      leftSection={<RotateCcw size={16} />}
    >
      {close => <Retry job={job} onDone={close} />}
    </DialogButton>
  )
}

function Retry({ job, onDone }: { job: ListedJob; onDone: () => void }) {
  const earlier = commandOfJob(job)
  const [command, setCommand] = useState(earlier ?? '')
  const [app, setApp] = useState<string | null>(job.run?.app ?? null)
  const [changes, setChanges] = useState<Values>({})
  const [isSending, setIsSending] = useState(false)
  const apps = useApiQuery<{ apps: readonly CatalogItem[] }>(
    earlier === undefined ? '/v1/dev/apps?limit=1000' : undefined
  )
  const name = (job.run?.app ?? '').split('@', 1)[0]
  const ownerLabel = useOwnerLabel()
  // Show owners: if the job ran an unregistered directory, any member may have pushed an app with that name.
  const versions = (apps.data?.apps ?? [])
    .filter(block => block.name === name && block.id !== job.run?.app)
    .map(({ id, owner }) => ({ value: id, label: ownerLabel(id, owner) }))
  const { done = 0, total = 0 } = job.run?.chunks ?? {}
  const retry = async (): Promise<void> => {
    setIsSending(true)
    try {
      const isChanged = earlier === undefined ? app !== job.run?.app : command !== earlier
      const newApp =
        earlier === undefined ? app : isChanged ? await pushCommand(command, new AbortController().signal) : ''
      const body = isChanged ? { ...changes, app: newApp } : changes
      if ((await act('POST', `/v1/computing/jobs/${job.id}/retry`, 'Retrying failed chunks', body)) !== undefined)
        onDone()
    } catch (error) {
      showError(error)
    }
    setIsSending(false)
  }
  return (
    <Stack>
      <Text size="sm">
        {count(done)} of {count(total)} chunks are done, and stay as they are. Only the others run again.
      </Text>
      {earlier === undefined ? (
        <Select
          label="App"
          description="Push a fixed version of the app to choose it here"
          data={[job.run?.app ?? '', ...versions]}
          value={app}
          onChange={setApp}
          allowDeselect={false}
        />
      ) : (
        <Textarea
          label="Command"
          description="Edit it before retrying, if needed"
          autosize
          minRows={2}
          data-autofocus
          styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)' } }}
          value={command}
          onChange={event => setCommand(event.currentTarget.value)}
        />
      )}
      <SettingsFields job={job} changes={changes} onChange={setChanges} />
      <Command label="CLI equivalent" text={`nightshift job retry ${shortId(job.id)}`} />
      <Group justify="flex-end">
        <Button variant="default" onClick={onDone}>
          Cancel
        </Button>
        <Button loading={isSending} onClick={() => void retry()}>
          Retry
        </Button>
      </Group>
    </Stack>
  )
}
