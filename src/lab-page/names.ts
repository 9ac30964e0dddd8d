// The names under which this browser is ranked. Only Save changes them, and all tabs read them from one place.
import { publicNameOf } from '../model/invitation.ts'
import type { PublicNames } from '../model/lab-page.ts'
import { byId, setText } from './dom.ts'
import { withStorage } from './storage.ts'

const FIELDS = { publicName: 'public-name', team: 'team' } as const
const keyOf = (id: string): string => `nightshift-${id}`

export function savedNames(): PublicNames {
  const read = (id: string): string | undefined => publicNameOf(withStorage(it => it.getItem(keyOf(id))) ?? '')
  return { publicName: read(FIELDS.publicName), team: read(FIELDS.team) }
}

function showSavedNames(): void {
  const { publicName = '', team = '' } = savedNames()
  byId<HTMLInputElement>(FIELDS.publicName).value = publicName
  byId<HTMLInputElement>(FIELDS.team).value = team
}

interface NameEvents {
  /** Tells the lab. Resolves with whether it has the names now. */
  readonly onSave: () => Promise<boolean>
  /** Another tab has saved names. */
  readonly onChange: () => void
}

export function connectNameForm({ onSave, onChange }: NameEvents): void {
  const [form, note] = [byId<HTMLFormElement>('names'), byId('names-state')]
  const button = byId<HTMLButtonElement>('save-names')
  const save = async (): Promise<void> => {
    for (const id of Object.values(FIELDS)) withStorage(it => it.setItem(keyOf(id), byId<HTMLInputElement>(id).value))
    showSavedNames()
    button.disabled = true
    setText(note, 'Saving …')
    const isAtLab = await onSave()
    button.disabled = false
    setText(note, isAtLab ? 'Saved.' : 'The lab could not be told. Press Save again later.')
  }
  showSavedNames()
  form.addEventListener('submit', event => {
    event.preventDefault()
    if (!button.disabled) void save()
  })
  form.addEventListener('input', () => setText(note, 'Not saved yet.'))
  addEventListener('storage', ({ key }) => {
    if (!Object.values(FIELDS).some(id => key === keyOf(id))) return
    showSavedNames()
    onChange()
  })
}
