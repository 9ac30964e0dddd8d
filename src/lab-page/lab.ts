import type { LabView, Rank, ShownJob } from '../model/lab-page.ts'
import { byId, countText, element, figure, setChildren, hoursText, setText } from './dom.ts'

let shownAbout: string | undefined

/** Shows what everyone sees: the lab, its progress and its rankings. */
export function showLab(lab: LabView): void {
  setChildren(byId('lab-figures'), [
    figure(hoursText(lab.hours), 'donated'),
    figure(countText(lab.results), lab.results === 1 ? 'result' : 'results'),
    figure(countText(lab.connected), lab.connected === 1 ? 'computer now' : 'computers now')
  ])
  // The server has rendered it, with raw HTML escaped.
  if (lab.aboutHtml !== shownAbout) byId('about').innerHTML = shownAbout = lab.aboutHtml
  byId('about').hidden = lab.aboutHtml === ''
  setChildren(byId('jobs'), lab.jobs.map(jobItem), byId('work'))
  showRanking(byId('contributors'), lab.contributors)
  showRanking(byId('teams'), lab.teams)
  setText(byId('lend-line'), `nightshift lend ${lab.invitation}`)
}

function jobItem({ title, state, done, total }: ShownJob): HTMLElement {
  const counts = total === 0 ? 'starting' : `${countText(done)} of ${countText(total)}`
  const bar = Object.assign(element('progress'), { max: Math.max(1, total), value: done })
  bar.setAttribute('aria-label', title)
  const amount = state === 'running' ? counts : state
  return element('li', element('p', element('bdi', title), element('span', amount)), bar)
}

function showRanking(table: HTMLTableElement, ranks: readonly Rank[]): void {
  const rows = ranks.map(({ name, hours, results }) =>
    element(
      'tr',
      element('td', element('bdi', name)),
      element('td', hoursText(hours)),
      element('td', countText(results))
    )
  )
  setChildren(table.tBodies[0] as HTMLElement, rows, table)
}
