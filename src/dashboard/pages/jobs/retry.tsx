import { Select, Text, Textarea } from '@mantine/core'
import { RotateCcw } from 'lucide-react'
import { useState } from 'react'
import type { JobProvenance } from '../../../api/routes/job-details.ts'
import { type CatalogItem, type ListedJob, useApiQuery, useOwnerLabel } from '../../data.ts'
import { showError } from '../../parts/act.ts'
import { count, shortId } from '../../format.ts'
import { Command } from '../../parts/command.tsx'
import { DialogButton, DialogForm } from '../../parts/dialog.tsx'
import { LoadingIndicator } from '../../parts/states.tsx'
import { commandOfJob, pushCommand } from '../new-job/command-app.ts'
import { settingFlags } from '../new-job/draft.ts'
import type { Values } from '../../parts/schema-form.tsx'
import { sendChanges, SettingsFields } from './settings.tsx'
import { quoted } from '../../../model/shell-word.ts'

/** Stands for the code that the job has run so far. */
const UNCHANGED = 'unchanged'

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

interface AppChoices {
  readonly options: readonly { readonly value: string; readonly label: string }[]
  readonly preferred: string
}

/** The job's own code, and what else has been pushed under its app's name. Undefined until that is current. */
function useAppChoices(job: ListedJob): AppChoices | undefined {
  const apps = useApiQuery<{ apps: readonly CatalogItem[] }>('/v1/dev/apps?limit=1000')
  const origin = useApiQuery<JobProvenance>(`/v1/computing/jobs/${job.id}/origin`)
  const ownerLabel = useOwnerLabel()
  if (!apps.isFetchedAfterMount || !origin.isFetchedAfterMount) return undefined
  const tag = job.run?.app ?? ''
  const others = (apps.data?.apps ?? []).filter(
    ({ name, hash }) => name === tag.split('@', 1)[0] && Uint8Array.fromBase64(hash).toHex() !== origin.data?.appHash
  )
  // If the job ran an unregistered directory, any member may have pushed an app with that name.
  const replacement = others.find(({ id, owner }) => id === tag && owner === job.templateInfo.owner)
  return {
    options: [
      { value: UNCHANGED, label: `${tag}, as this job ran it` },
      ...others.map(({ id, owner }) => ({
        value: id,
        label: `${ownerLabel(id, owner)}${id === tag ? ', as it is pushed now' : ''}`
      }))
    ],
    preferred: job.run?.state === 'CANCELLED' ? UNCHANGED : (replacement?.id ?? UNCHANGED)
  }
}

function Retry({ job, onDone }: { job: ListedJob; onDone: () => void }) {
  const earlier = commandOfJob(job)
  const [command, setCommand] = useState(earlier ?? '')
  const [chosen, setChosen] = useState<string | null>(null)
  const [changes, setChanges] = useState<Values>({})
  const choices = useAppChoices(job)
  if (earlier === undefined && choices === undefined) return <LoadingIndicator />
  const app = earlier === undefined ? (chosen ?? choices?.preferred ?? UNCHANGED) : UNCHANGED
  const { done = 0, total = 0 } = job.run?.chunks ?? {}
  const retry = async (): Promise<void> => {
    const isEdited = earlier !== undefined && command !== earlier
    const fixed = isEdited ? await pushCommand(command, new AbortController().signal).catch(showError) : app
    if (fixed === undefined) return
    const body = fixed === UNCHANGED ? changes : { ...changes, app: fixed }
    if (await sendChanges(`/v1/computing/jobs/${job.id}/retry`, body, 'Retrying failed chunks')) onDone()
  }
  const flags = [...(app === UNCHANGED ? [] : [`--app ${quoted(app)}`]), ...settingFlags(changes)]
  return (
    <DialogForm verb="Retry" isReady onSend={retry}>
      <Text size="sm">
        {count(done)} of {count(total)} chunks are done, and stay as they are. Only the others run again.
      </Text>
      {earlier === undefined ? (
        <Select
          label="App"
          description="Push a fixed version of the app to choose it here"
          data={choices?.options}
          value={app}
          onChange={setChosen}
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
      <Command label="CLI equivalent" text={[`nightshift job retry ${shortId(job.id)}`, ...flags].join(' ')} />
    </DialogForm>
  )
}
