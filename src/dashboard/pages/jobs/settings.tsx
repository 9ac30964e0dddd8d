import { Button } from '@mantine/core'
import { Pause, Play, SlidersHorizontal } from 'lucide-react'
import { useState } from 'react'
import type { AssetChoices } from '../../../model/asset.ts'
import type { JobSettings } from '../../../model/job.ts'
import { requestApi } from '../../connection.ts'
import type { JsonSchema, ListedJob } from '../../data.ts'
import { act, showDone, showError } from '../../parts/act.ts'
import { AssetFields, assetChoicesOf, withSharingQuestion } from '../../parts/asset-fields.tsx'
import { DialogButton, DialogForm } from '../../parts/dialog.tsx'
import { SchemaForm, type Values } from '../../parts/schema-form.tsx'
import { TOLERANCE_FIELD } from '../new-job/draft.ts'

/** Rules are no fields, since a job's warnings give them as commands. */
const FIELDS: Readonly<Record<Exclude<keyof JobSettings, 'check' | 'compare' | 'distrust'>, JsonSchema>> = {
  budget: { type: 'string', format: 'amount', title: 'Budget', description: 'ByteChips, including what is spent' },
  maxPrice: { type: 'string', format: 'amount', title: 'Maximum price per chunk', description: 'ByteChips' },
  taskTimeout: { type: 'number', minimum: 0, title: 'Chunk timeout', description: 'seconds' },
  jobTimeout: { type: 'number', minimum: 0, title: 'Job timeout', description: 'seconds; 0 for none' },
  memoryMiB: { type: 'integer', minimum: 512, title: 'Memory per chunk', description: 'MiB' },
  tolerance: TOLERANCE_FIELD,
  determinism: { type: 'string', enum: ['bitwise', 'class', 'fuzzy'], title: 'How results are compared' },
  retries: { type: 'integer', minimum: 0, maximum: 100, title: 'Retries per chunk' },
  priority: { type: 'integer', minimum: -100, maximum: 100, title: 'Priority' },
  allowPartial: { type: 'boolean', title: 'Deliver partial results if some chunks fail' },
  overwrite: { type: 'boolean', title: 'Let results replace any object of the same name' },
  overwriteInput: { type: 'boolean', title: 'Let results replace input objects of the same name' }
}

interface SettingsFieldsProps {
  readonly job: ListedJob
  readonly changes: Values
  readonly onChange: (changes: Values) => void
}

/** The current settings are the defaults, so `changes` has only what the user has entered. */
export function SettingsFields({ job, changes, onChange }: SettingsFieldsProps) {
  const current: Values = job.run?.settings ?? {}
  const fields = Object.entries(FIELDS).map(([name, field]) => [name, { ...field, default: current[name] }] as const)
  return (
    <>
      <AssetFields
        defaults={assetChoicesOf(job.run)}
        chosen={(changes['assets'] ?? {}) as AssetChoices}
        onChange={assets => onChange({ ...changes, assets })}
      />
      <SchemaForm schema={{ properties: Object.fromEntries(fields) }} values={changes} onChange={onChange} />
    </>
  )
}

/** Sends what `SettingsFields` has collected. Returns whether it was applied. */
export async function sendChanges(path: string, changes: Values, done: string): Promise<boolean> {
  try {
    await withSharingQuestion(async consent => await requestApi('POST', path, { ...changes, ...consent }))
    showDone(done)
    return true
  } catch (error) {
    showError(error)
    return false
  }
}

/** Pauses, resumes and changes an unfinished job. */
export function SteeringButtons({ job }: { job: ListedJob }) {
  const [action, label, done, Icon] =
    job.run?.isPaused === true
      ? (['resume', 'Resume', 'The job goes on', Play] as const)
      : (['pause', 'Pause', 'The job is paused', Pause] as const)
  return (
    <>
      {job.run?.isCommandJob !== true && (
        <DialogButton label="Change settings" variant="default" leftSection={<SlidersHorizontal size={14} />}>
          {close => <Update job={job} onDone={close} />}
        </DialogButton>
      )}
      <Button
        variant="default"
        leftSection={<Icon size={14} />}
        onClick={() => void act('POST', `/v1/computing/jobs/${job.id}/${action}`, done)}
      >
        {label}
      </Button>
    </>
  )
}

/** The two ways in which an open job ends with an output. */
export function EndingButtons({ job }: { job: ListedJob }) {
  const end = (action: string, question: string, done: string): void => {
    if (confirm(question)) void act('POST', `/v1/computing/jobs/${job.id}/${action}`, done)
  }
  return (
    <>
      {job.run?.open?.isClosed === false && (
        <Button
          variant="default"
          onClick={() => end('close', 'Take no more chunks, and complete the others?', 'The job is closed')}
        >
          Close
        </Button>
      )}
      <Button
        variant="default"
        onClick={() => end('finish', 'Start nothing new, and complete with what is computed?', 'The job is finishing')}
      >
        Finish
      </Button>
    </>
  )
}

function Update({ job, onDone }: { job: ListedJob; onDone: () => void }) {
  const [changes, setChanges] = useState<Values>({})
  const send = async (): Promise<void> => {
    if (await sendChanges(`/v1/computing/jobs/${job.id}/update`, changes, 'Settings changed')) onDone()
  }
  return (
    <DialogForm verb="Save" isReady={Object.keys(changes).length > 0} onSend={send}>
      <SettingsFields job={job} changes={changes} onChange={setChanges} />
    </DialogForm>
  )
}
