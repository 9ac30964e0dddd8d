import type { LabView } from '../model/lab-page.ts'
import type { TabNotice, TabStatus, TabTask, TabTotals } from '../model/tab.ts'
import { byId, countText, element, figure, setChildren, hoursText, setText } from './dom.ts'

const MAX_TILES = 250

function stateText({ state, failure }: TabStatus, lab: string): string {
  return {
    loading: 'Downloading the worker. This happens once.',
    connecting: `Connecting to ${lab} …`,
    working: `Computing for ${lab}. Thank you.`,
    idle: 'Connected. There is no work for a browser right now; it starts here as soon as there is.',
    elsewhere: 'Another tab of this browser is lending already. This one takes over when that one closes.',
    stopped: 'Stopped. Nothing is running.',
    failed: `Lending has stopped: ${failure?.message ?? 'the cause is unknown'}`
  }[state]
}

/** Shows what this tab does, and what this browser has done. */
export class LendingStatus {
  #resultsAtStart: number | undefined
  #shownWarnings = ''

  show(status: TabStatus, lab: LabView): void {
    const { state, progress, tasks, totals, peerId, warnings } = status
    document.querySelector('main')?.setAttribute('data-state', state)
    document.title = state === 'working' ? `Computing for ${lab.name}` : lab.name
    setText(byId('state'), stateText(status, lab.name))
    Object.assign(byId<HTMLProgressElement>('download'), { hidden: state !== 'loading', value: progress ?? 0 })
    setChildren(
      byId('tasks'),
      tasks.map(task => taskItem(task, lab))
    )
    this.showTotals(totals)
    this.#showWarnings(warnings)
    if (peerId === undefined) return
    byId('key').hidden = false
    setText(byId('peer'), `The lab knows this browser as ${peerId}.`)
    this.#resultsAtStart ??= totals.results
    const mosaic = byId('mosaic')
    const tiles = Math.min(MAX_TILES, totals.results - this.#resultsAtStart)
    while (mosaic.childElementCount < tiles) mosaic.append(element('i'))
  }

  showTotals({ hours, results, earned }: TabTotals): void {
    if (results === 0) return
    byId('key').hidden = false
    setChildren(byId('own-figures'), [
      figure(hoursText(hours), 'from you'),
      figure(countText(results), results === 1 ? 'result' : 'results'),
      figure(Number(earned).toLocaleString('en', { maximumSignificantDigits: 3 }), 'ByteChips earned')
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

function taskItem({ app, job, chunk, since }: TabTask, { jobs }: LabView): HTMLElement {
  const shown = jobs.find(({ id }) => id === job)
  const part =
    shown === undefined ? `part ${countText(chunk + 1)}` : `part ${countText(chunk + 1)} of ${countText(shown.total)}`
  const hours = Math.max(0, Date.now() - since) / 3_600_000
  return element(
    'li',
    element('span', element('bdi', shown?.title ?? app), `, ${part}`),
    element('span', hoursText(hours))
  )
}
