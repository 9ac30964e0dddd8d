import { TextInput } from '@mantine/core'
import { useState } from 'react'
import { act } from '../../parts/act.ts'
import { Command } from '../../parts/command.tsx'
import { DialogButton, DialogForm } from '../../parts/dialog.tsx'
import type { Draft } from './draft.ts'
import { quoted } from '../../../model/shell-word.ts'

/** Saves the app, engines and parameters as a template. */
export function SaveTemplate({ draft }: { draft: Draft }) {
  return (
    <DialogButton label="Save as template" variant="subtle" disabled={draft.app === ''}>
      {close => <Save draft={draft} onDone={close} />}
    </DialogButton>
  )
}

function Save({ draft, onDone }: { draft: Draft; onDone: () => void }) {
  const [id, setId] = useState(draft.template)
  const { app, partitioner, assembler, params, config, name } = draft
  const save = async (): Promise<void> => {
    const template = { id, description: name, app, partitioner, assembler, params, config }
    if ((await act('POST', '/v1/dev/templates', `The template ${id} was saved`, template)) !== undefined) onDone()
  }
  return (
    <DialogForm verb="Save" isReady={id.trim() !== ''} onSend={save}>
      <TextInput
        label="Name"
        description="One of yours with the same name is replaced"
        data-autofocus
        required
        value={id}
        onChange={event => setId(event.currentTarget.value)}
      />
      <Command
        label="Run it from the CLI"
        text={`nightshift job run --template ${quoted(id === '' ? 'NAME' : id)} --input FILE`}
      />
    </DialogForm>
  )
}
