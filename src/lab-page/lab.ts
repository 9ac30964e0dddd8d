import { BUNDLE_COMMAND, bundleRelease, installLines, TRUST_NOTICE } from '../model/bundle.ts'
import { type LabView, nameKey, type Rank, type ShownJob } from '../model/lab-page.ts'
import type { TabTotals } from '../model/tab.ts'
import { byId, countText, element, figure, setChildren, hoursText, progressItem, setPicture, setText } from './dom.ts'
import { savedNames } from './names.ts'

const SHOWN_RANKS = 20

let shownAbout: string | undefined

/** The lab counts a result when it pays, which is later than this browser does. */
export function showLabFigures(lab: LabView, own: TabTotals): void {
  const results = Math.max(lab.results, own.results)
  setChildren(byId('lab-figures'), [
    figure(hoursText(Math.max(lab.hours, own.hours)), 'donated'),
    figure(countText(results), results === 1 ? 'result' : 'results'),
    figure(countText(lab.connected), lab.connected === 1 ? 'computer now' : 'computers now')
  ])
}

export function showLab(lab: LabView): void {
  setPicture('picture', lab.picture && `/picture?v=${lab.picture.sha256}`, lab.picture?.title ?? '')
  setChildren(byId('news-items'), (lab.news ?? []).map(newsItem), byId('news'))
  // The server has rendered it, with raw HTML escaped.
  if (lab.aboutHtml !== shownAbout) byId('about').innerHTML = shownAbout = lab.aboutHtml
  // Wide ones scroll, also by keyboard.
  for (const table of byId('about').querySelectorAll('table')) table.tabIndex = 0
  byId('about').hidden = lab.aboutHtml === ''
  setChildren(byId('jobs'), lab.jobs.map(jobItem), byId('work'))
  const { publicName, team } = savedNames()
  showRanking(byId('contributors'), 'Contributors', lab.contributors, publicName)
  showRanking(byId('teams'), 'Teams', lab.teams, team)
  const lines =
    lab.download === undefined ? [`nightshift lend ${lab.invitation}`] : installLines(lab.download, lab.invitation)
  setText(byId('lend-line'), lines.join('\n'))
  setText(byId('install'), installText(lab))
}

function installText({ download }: LabView): string {
  if (download === undefined) return 'Ask the lab for its download. Once Nightshift is installed, paste this line.'
  const { arch } = bundleRelease(download.name)
  return (
    `Paste these two lines, without root, on an ${arch} machine with curl, bubblewrap and Perl. ` +
    `${TRUST_NOTICE} Nothing updates by itself, and “~/${BUNDLE_COMMAND} uninstall” removes it all.`
  )
}

function newsItem({ at, text }: NonNullable<LabView['news']>[number]): HTMLElement {
  const date = new Date(at).toLocaleDateString('en', { dateStyle: 'long' })
  return element('li', element('time', date), Object.assign(element('div', text), { dir: 'auto' }))
}

function jobItem({ title, state, done, total, resultsPerHour }: ShownJob): HTMLElement {
  if (resultsPerHour !== undefined) {
    const results = `${countText(done)} ${done === 1 ? 'result' : 'results'} so far`
    const rate = resultsPerHour > 0 ? `, ${countText(resultsPerHour)} an hour` : ''
    return element('li', element('p', element('bdi', title), element('span', results + rate)))
  }
  const counts = total === 0 ? 'starting' : `${countText(done)} of ${countText(total)}`
  const stateText = { running: counts, paused: `paused at ${counts}`, finished: 'finished', stopped: 'stopped' }[state]
  return progressItem(element('bdi', title), stateText, done, total)
}

/** Shows the first ranks, and that of the visitor's own name. */
function showRanking(table: HTMLElement, caption: string, ranks: readonly Rank[], own = ''): void {
  const rows = ranks.flatMap(({ name, hours, results }, i) => {
    const isOwn = nameKey(name) === nameKey(own)
    const cells = [String(i + 1), element('bdi', name), hoursText(hours), countText(results)]
    const row = element('tr', ...cells.map(cell => element('td', cell)))
    if (isOwn) row.setAttribute('aria-current', 'true')
    return isOwn || i < SHOWN_RANKS ? [row] : []
  })
  const head = element('tr', ...['Rank', 'Name', 'Time', 'Results'].map(title => element('th', title)))
  const parts = [element('caption', caption), element('thead', head), element('tbody', ...rows)]
  setChildren(table, rows.length === 0 ? [] : parts)
}
