import type { LabView } from '../model/lab-page.ts'
import { byId, setText } from './dom.ts'
import { downloadKey } from './key.ts'
import { showLab } from './lab.ts'
import { LendingControls } from './lending-controls.ts'

const REFRESH_MS = 10_000
const RETRY_MS = 3000

let controls: LendingControls | undefined
const readyText = byId('state').textContent

async function fetchLab(): Promise<LabView | undefined> {
  const timeout = new AbortController()
  setTimeout(() => timeout.abort(), REFRESH_MS)
  try {
    const response = await fetch('/lab.json', { signal: timeout.signal })
    return response.ok ? ((await response.json()) as LabView) : undefined
  } catch {
    return undefined
  }
}

/** After a failure, the last figures stay. A hidden page fetches nothing, unless it lends. */
async function refresh(): Promise<void> {
  const lab = controls?.isLending === false && document.hidden ? undefined : await fetchLab()
  if (controls === undefined)
    setText(byId('state'), lab === undefined ? 'The lab does not answer. Trying again …' : readyText)
  if (lab !== undefined) {
    controls ??= new LendingControls(lab)
    controls.update(lab)
    showLab(lab)
  }
  setTimeout(() => void refresh(), controls === undefined ? RETRY_MS : REFRESH_MS)
}

function showClosed(invitation: string): void {
  document.querySelector('main')?.setAttribute('data-state', 'closed')
  setText(byId('state'), 'The lab has closed this page. If this browser has lent here, you can still export its key.')
  Object.assign(byId('key'), { hidden: false, open: true })
  byId('export').addEventListener('click', () => void downloadKey(invitation))
}

const endedInvitation = document.querySelector('main')?.dataset['ended'] ?? ''
if (endedInvitation === '') await refresh()
else showClosed(endedInvitation)
