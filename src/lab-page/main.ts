import type { LabView } from '../model/lab-page.ts'
import { byId, setText } from './dom.ts'
import { downloadKey } from './key.ts'
import { showLab } from './lab.ts'
import { LendingControls } from './lending-controls.ts'

const REFRESH_MS = 10_000
const RETRY_MS = 3000

let controls: LendingControls | undefined
const readyText = byId('state').textContent

let invitation = document.querySelector('main')?.dataset['ended'] ?? ''
let updatedAt: Date | undefined

async function fetchLab(): Promise<LabView | 'closed' | 'unreachable'> {
  const timeout = new AbortController()
  setTimeout(() => timeout.abort(), REFRESH_MS)
  try {
    const response = await fetch('/lab.json', { signal: timeout.signal })
    if (response.status === 404) return 'closed'
    return response.ok ? ((await response.json()) as LabView) : 'unreachable'
  } catch {
    return 'unreachable'
  }
}

function showCurrent(lab: LabView): void {
  if (controls === undefined) setText(byId('state'), readyText)
  invitation = lab.invitation
  updatedAt = new Date()
  byId('stale').hidden = true
  controls ??= new LendingControls(lab)
  controls.update(lab)
  showLab(lab)
}

/** The last figures stay. */
function showUnreachable(): void {
  if (updatedAt === undefined) return setText(byId('state'), 'The lab does not answer. Trying again …')
  const time = updatedAt.toLocaleString('en', { dateStyle: 'medium', timeStyle: 'short' })
  setText(byId('stale'), `The lab does not answer. These figures are from ${time}.`)
  byId('stale').hidden = false
}

async function showClosed(): Promise<void> {
  await controls?.close()
  document.querySelector('main')?.setAttribute('data-state', 'closed')
  setText(byId('state'), 'The lab has closed this page. If this browser has lent here, you can still export its key.')
  Object.assign(byId('key'), { hidden: false, open: true })
}

/** A hidden page fetches nothing, unless it lends. */
async function refresh(): Promise<void> {
  const isNeeded = controls?.isLending !== false || !document.hidden
  const lab = isNeeded ? await fetchLab() : undefined
  if (lab === 'closed') return await showClosed()
  if (lab === 'unreachable') showUnreachable()
  else if (lab !== undefined) showCurrent(lab)
  setTimeout(() => void refresh(), controls === undefined ? RETRY_MS : REFRESH_MS)
}

byId('export').addEventListener('click', () => void downloadKey(invitation))
await (invitation === '' ? refresh() : showClosed())
