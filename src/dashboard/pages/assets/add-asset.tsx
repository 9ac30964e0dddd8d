import { Anchor, SegmentedControl, Select, TextInput } from '@mantine/core'
import { useEffect, useRef, useState } from 'react'
import { useApiQuery } from '../../data.ts'
import { bytes, countOf } from '../../format.ts'
import { showDone } from '../../parts/act.ts'
import { chosenDirectory } from '../../parts/block-upload.ts'
import { DialogForm } from '../../parts/dialog.tsx'
import { DropFiles } from '../../parts/drop-files.tsx'
import { ProgressBar } from '../../parts/job-state.tsx'
import { NameField } from '../../parts/name-field.tsx'
import { FailureNotice, MutedText } from '../../parts/states.tsx'
import { type AssetFile, requestPull, type PushProgress, uploadAsset } from './push.ts'

/** A model's name as the hub shows it, without the prefix that the API needs. */
const MODEL = /^[\w.-]+\/[\w.-]+(@\S+)?$/
const isHidden = ({ path }: AssetFile): boolean => /(^|\/)\./.test(path)

export function AddAsset({ onDone }: { onDone: () => void }) {
  const [name, setName] = useState('')
  const [kind, setKind] = useState('remote')
  const [source, setSource] = useState('')
  const [secretId, setSecretId] = useState<string | null>(null)
  const [chosen, setChosen] = useState<readonly AssetFile[]>([])
  const [progress, setProgress] = useState<PushProgress>()
  const [error, setError] = useState<unknown>()
  const pushing = useRef<AbortController>(undefined)
  useEffect(() => () => pushing.current?.abort(), [])
  const secrets = useApiQuery<{ secrets: readonly { readonly id: string }[] }>('/v1/auth/secrets').data?.secrets ?? []
  const files = chosen.filter(file => !isHidden(file))
  const isUrl = source.includes('://')
  const push = async (): Promise<void> => {
    pushing.current = new AbortController()
    const control = { onProgress: setProgress, signal: pushing.current.signal }
    const secret = isUrl && secretId !== null ? { secretId } : {}
    const request = { name, source: MODEL.test(source) ? `hf:${source}` : source, ...secret }
    setError(undefined)
    try {
      await (kind === 'remote' ? requestPull(request, control) : uploadAsset(name, files, control))
      showDone(`The asset ${name} is ready`)
      onDone()
    } catch (caught) {
      setError(caught)
    }
    setProgress(undefined)
  }
  const hasSource = kind === 'remote' ? source !== '' : files.length > 0
  return (
    <DialogForm verb="Add" isReady={name !== '' && hasSource && progress === undefined} onSend={push}>
      <NameField
        label="Name"
        description="With the name of an asset that exists, this becomes its current version"
        data-autofocus
        pattern={/^[A-Za-z0-9][\w.-]{0,63}$/}
        rule="Use up to 64 Latin letters, digits, dots and hyphens, such as t5-small."
        value={name}
        onChange={setName}
      />
      <SegmentedControl
        aria-label="Where it comes from"
        value={kind}
        onChange={setKind}
        data={[
          { value: 'remote', label: 'Hub, URL or bucket' },
          { value: 'files', label: 'Upload files' }
        ]}
      />
      {kind === 'remote' && (
        <TextInput
          label="Source"
          description="A model on Hugging Face, such as google-t5/t5-small, or https://… or s3://…"
          value={source}
          onChange={event => setSource(event.currentTarget.value.trim())}
        />
      )}
      {kind === 'remote' && isUrl && secrets.length > 0 && (
        <Select
          label="Secret"
          description="Leave empty for public data"
          clearable
          data={[...new Set(secrets.map(({ id }) => id))]}
          value={secretId}
          onChange={setSecretId}
        />
      )}
      {kind === 'files' && <FileChoice files={files} hidden={chosen.length - files.length} onChange={setChosen} />}
      {progress !== undefined && <Progress {...progress} />}
      {error !== undefined && <FailureNotice error={error} />}
    </DialogForm>
  )
}

interface FileChoiceProps {
  readonly files: readonly AssetFile[]
  /** how many were left out */
  readonly hidden: number
  readonly onChange: (files: readonly AssetFile[]) => void
}

function FileChoice({ files, hidden, onChange }: FileChoiceProps) {
  const directory = useRef<HTMLInputElement>(null)
  return (
    <>
      <DropFiles
        label="Drop its files here"
        files={files.map(({ file }) => file)}
        onChange={dropped => onChange(dropped.map(file => ({ path: file.name, file })))}
      />
      {hidden > 0 && <MutedText>Left out: {countOf(hidden, 'hidden file')}.</MutedText>}
      <Anchor component="button" type="button" size="sm" ta="left" onClick={() => directory.current?.click()}>
        Choose a directory instead
      </Anchor>
      <input
        ref={directory}
        type="file"
        hidden
        {...{ webkitdirectory: '' }}
        onChange={({ currentTarget }) => currentTarget.files && onChange(chosenDirectory(currentTarget.files).files)}
      />
    </>
  )
}

function Progress({ step, bytes: done, total }: PushProgress) {
  const text = `${step}: ${bytes(done)}${total === undefined ? '' : ` of ${bytes(total)}`}`
  return (
    <div>
      <ProgressBar label={step} share={total ? done / total : 0} text={text} />
      <MutedText mt={4}>{text}. Closing this dialog stops it.</MutedText>
    </div>
  )
}
