import type { Lender } from '../model/tab.ts'
import { byId, element, setText } from './dom.ts'

/** identifies the files of this page */
export const BUILD = document.querySelector('main')?.dataset['build'] ?? ''

export async function loadLender(): Promise<Lender> {
  return (await import(`/tab/lender.js?v=${BUILD}`)) as Lender
}

/** Asks the browser not to evict the key. Only pages over HTTPS can. */
export async function persistKey(): Promise<void> {
  byId('eviction').hidden = isSecureContext && (await navigator.storage.persist().catch(() => false))
}

export async function downloadKey(invitation: string): Promise<void> {
  const key = await loadLender()
    .then(async lender => await lender.exportKey(invitation))
    .catch(() => undefined)
  if (key === undefined)
    return setText(byId('peer'), 'No key was found. If this browser has lent here, reload the page.')
  const href = URL.createObjectURL(new Blob([key], { type: 'application/json' }))
  Object.assign(element('a'), { href, download: 'nightshift-key.json' }).click()
  setTimeout(() => URL.revokeObjectURL(href), 60_000)
}
