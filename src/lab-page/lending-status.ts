import type { LabView } from '../model/lab-page.ts'
import type { TabDownloads, TabNotice, TabStatus, TabTask, TabTotals } from '../model/tab.ts'
import {
  byId,
  countText,
  element,
  figure,
  setChildren,
  hoursText,
  megabytes,
  progressItem,
  setPicture,
  setText
} from './dom.ts'
import { showLabFigures } from './lab.ts'

const MAX_TILES = 250
const MIN_SHOWN_BYTES = 100_000

export const UPGRADED = 'The lab has upgraded its software.'

function stateText(
  { state, failure, tasks, warnings, downloads, progress = 0 }: TabStatus,
  lab: string,
  isOutdated: boolean
): string {
  if (isOutdated && state === 'working') return `${UPGRADED} Reload this page once these tasks have finished.`
  if (isOutdated) return `${UPGRADED} Reload this page to lend.`
  if (state === 'idle' && warnings.some(({ code }) => code === 'DISMISSED'))
    return 'The lab gives this browser no more work.'
  if (state === 'idle' && (downloads?.refused ?? 0) > 0) return 'Connected. The work that is left needs your consent.'
  return {
    // files that this browser has kept report no progress
    loading: progress > 0 ? 'Downloading the worker, up to 14 MB. This happens once.' : 'Starting …',
    connecting: `Connecting to ${lab} …`,
    working: `Computing for ${tasks.every(({ isOfMember }) => isOfMember) ? 'a member of ' : ''}${lab}. Thank you.`,
    idle: 'Connected. There is no work for a browser right now; it starts here as soon as there is.',
    elsewhere: 'Another tab of this browser is lending already. This one takes over when that one closes.',
    stopped: 'Stopped. Nothing is running.',
    failed: `Lending has stopped: ${failure?.message ?? 'the cause is unknown'}`
  }[state]
}

export type ShownStatus = TabStatus & { readonly totals: TabTotals }

/** Shows what this tab does, and what this browser has done. */
export class LendingStatus {
  #resultsAtStart: number | undefined
  #shownWarnings = ''

  /** @param isOutdated whether the lab has other files than this page */
  show(status: ShownStatus, lab: LabView, isOutdated: boolean): void {
    const { state, progress, tasks, totals, peerId, warnings, preview, pending = 0, downloads } = status
    document.querySelector('main')?.setAttribute('data-state', state)
    document.title = state === 'working' ? `Computing for ${lab.name}` : lab.name
    setText(byId('state'), stateText(status, lab.name, isOutdated))
    Object.assign(byId<HTMLProgressElement>('download'), { hidden: state !== 'loading', value: progress ?? 0 })
    setChildren(
      byId('tasks'),
      tasks.map(task => taskItem(task, lab, downloads?.current))
    )
    const caption = preview && `Your latest result: ${preview.app}, part ${countText(preview.chunk + 1)}`
    setPicture('preview', preview?.url, caption ?? '')
    const refused = downloads?.refused ?? 0
    byId('question').hidden = refused === 0
    setText(byId('question').firstElementChild as HTMLElement, `Some work needs a download of ${megabytes(refused)}.`)
    showLabFigures(lab, totals)
    this.showTotals(totals, pending, downloads?.received)
    this.#showWarnings(warnings)
    if (peerId === undefined) return
    byId('key').hidden = false
    setText(byId('peer'), `The lab knows this browser as ${peerId}.`)
    this.#resultsAtStart ??= totals.results
    const mosaic = byId('mosaic')
    const tiles = Math.min(MAX_TILES, totals.results + pending - this.#resultsAtStart)
    while (mosaic.childElementCount < tiles) mosaic.append(element('i'))
    while (mosaic.childElementCount > tiles) mosaic.lastChild?.remove()
    for (const [i, tile] of [...mosaic.children].entries())
      tile.classList.toggle('pending', i >= totals.results - this.#resultsAtStart)
  }

  showTotals({ hours, results, earned }: TabTotals, pending = 0, received = 0): void {
    if (results + pending === 0 && received < MIN_SHOWN_BYTES) return
    byId('key').hidden = false
    setChildren(byId('own-figures'), [
      figure(hoursText(hours), 'from you'),
      figure(countText(results), results === 1 ? 'result' : 'results'),
      figure(Number(earned).toLocaleString('en', { maximumSignificantDigits: 3 }), 'ByteChips earned'),
      ...(pending === 0 ? [] : [figure(countText(pending), 'being checked')]),
      ...(received < MIN_SHOWN_BYTES ? [] : [figure(megabytes(received), 'downloaded')])
    ])
  }

  /** Redrawn only when they change, so that an opened one stays open. */
  #showWarnings(warnings: readonly TabNotice[]): void {
    const key = JSON.stringify(warnings)
    if (key === this.#shownWarnings) return
    this.#shownWarnings = key
    const items = warnings.map(({ code, message }) =>
      element('li', message, element('details', element('summary', 'Details'), element('code', code)))
    )
    setChildren(byId('warnings'), items)
  }
}

function taskItem(task: TabTask, { jobs }: LabView, download: TabDownloads['current']): HTMLElement {
  const { app, job, chunk, since, isOfMember, isDownloading, expectedMs } = task
  const shown = jobs.find(({ id }) => id === job)
  const hasTotal = shown !== undefined && shown.resultsPerHour === undefined
  const part = `part ${countText(chunk + 1)}${hasTotal ? ` of ${countText(shown.total)}` : ''}`
  const title = element('span', isOfMember ? "A member's job: " : '', element('bdi', shown?.title ?? app), `, ${part}`)
  if (isDownloading && download !== undefined) {
    const { done, total } = download
    return progressItem(title, `downloading ${megabytes(done)} of ${megabytes(total)}`, done, total)
  }
  const ms = Math.max(0, Date.now() - since)
  const time = hoursText(ms / 3_600_000)
  // past the time of the task before it, nothing is known
  if (expectedMs === undefined || ms > expectedMs || expectedMs < 1000) return progressItem(title, time, 0, 0)
  return progressItem(title, `${time} of about ${hoursText(expectedMs / 3_600_000)}`, ms, expectedMs)
}
