import { isIP } from 'node:net'
import type { Donation } from '../coordinator/state.ts'
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { NightshiftError } from '../model/errors.ts'
import { publicNameOf, visibleLine } from '../model/invitation.ts'
import { type LabView, MAX_TITLE_CHARS, type PageSettings, type Rank, type ShownJob } from '../model/lab-page.ts'
import type { Store } from '../model/services.ts'
import { HOUR_MS } from '../model/units.ts'
import { hostNetwork, plainIp } from '../network/addresses.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import type { JobList } from './job-list.ts'
import type { User } from './records.ts'
import { LAB_PAGE } from './tables.ts'

const MAX_RANKS = 20
const MAX_ENTRIES = { jobs: 20, hidden: 1000, allowed: 100 } as const

interface PageContext {
  readonly store: Store
  readonly jobList: JobList
  readonly coordinator: Pick<CoordinatorAccess, 'donations' | 'gauges' | 'eraseNames'>
}

type Progress = Pick<LabView, 'jobs' | 'hours' | 'results' | 'connected' | 'contributors' | 'teams'>

/** What a lab shows on its public page. An invitation for the web opens the page; see `Invitations.forWeb`. */
export class LabPage {
  readonly #context: PageContext
  readonly #mutex = createSemaphore(1)
  #settings: PageSettings

  private constructor(context: PageContext, settings: PageSettings) {
    this.#context = context
    this.#settings = settings
  }

  static async open(context: PageContext): Promise<LabPage> {
    const stored = await LAB_PAGE.get(context.store)
    return new LabPage(context, stored ?? { about: '', jobs: [], hidden: [], allowed: [] })
  }

  get settings(): PageSettings {
    return this.#settings
  }

  async setAbout(about: string): Promise<void> {
    await this.#change(() => ({ about }))
  }

  /**
   * @param id a job's id, or a unique prefix
   * @param title default: the job's name
   */
  async showJob(user: User, id: string, title?: string): Promise<void> {
    const { jobList } = this.#context
    const { order } = jobList.get(user, id)
    const shown = { id: order.id, title: visibleLine(title ?? order.name).slice(0, MAX_TITLE_CHARS) || order.app }
    const stays = (other: string): boolean => other !== shown.id && jobList.isVisible(user, other)
    await this.#change(({ jobs }) => ({ jobs: [shown, ...jobs.filter(job => stays(job.id))] }))
  }

  async removeJob(user: User, id: string): Promise<void> {
    const isListed = this.#settings.jobs.some(job => job.id === id)
    const full = isListed ? id : this.#context.jobList.get(user, id).order.id
    await this.#change(({ jobs }) => ({ jobs: jobs.filter(job => job.id !== full) }))
  }

  async setHidden(name: string, isHidden: boolean): Promise<void> {
    const key = nameKey(publicNameOf(name) ?? '')
    if (key === '') throw new NightshiftError('NS_E_USAGE', 'the name is empty')
    await this.#change(({ hidden }) => ({ hidden: withEntry(hidden, key, isHidden) }))
  }

  /** Deletes a name wherever it is stored. A machine that still gives it brings it back. */
  async erase(name: string): Promise<void> {
    await this.setHidden(name, false)
    await this.#context.coordinator.eraseNames(other => nameKey(other) === nameKey(publicNameOf(name) ?? ''))
  }

  /** @param address an IP address, or an IPv6 prefix as the settings list it */
  async setAllowed(address: string, isAllowed: boolean): Promise<void> {
    const ip = address.replace(/\/64$/, '')
    if (isIP(ip) === 0)
      throw new NightshiftError('NS_E_USAGE', `${JSON.stringify(address)} is not an IP address`, {
        remedy: "give the address from which the room's computers reach this coordinator, like 203.0.113.7"
      })
    await this.#change(({ allowed }) => ({ allowed: withEntry(allowed, hostNetwork(plainIp(ip)), isAllowed) }))
  }

  progress(): Progress {
    const { coordinator } = this.#context
    const donations = coordinator.donations()
    const ranked = donations.filter(({ isDismissed }) => !isDismissed)
    const hidden = new Set(this.#settings.hidden)
    return {
      jobs: this.#settings.jobs.flatMap(job => this.#progressOf(job)),
      hours: donations.reduce((sum, { ms }) => sum + ms, 0) / HOUR_MS,
      results: donations.reduce((sum, { results }) => sum + results, 0),
      connected: coordinator.gauges().workers.connected,
      contributors: ranking(ranked, 'publicName', hidden),
      teams: ranking(ranked, 'team', hidden)
    }
  }

  /** Empty for a draft, and once the job is deleted. */
  #progressOf({ id, title }: PageSettings['jobs'][number]): ShownJob[] {
    const source = this.#context.jobList.sourceOf(id)
    if (!source.has(id)) return []
    const { state, endedAt, chunks } = source.get(id)
    const ended = state === 'COMPLETED' ? 'finished' : 'stopped'
    return [{ id, title, state: endedAt === undefined ? 'running' : ended, done: chunks.done, total: chunks.total }]
  }

  async #change(change: (settings: PageSettings) => Partial<PageSettings>): Promise<void> {
    await this.#mutex(async () => {
      const settings = { ...this.#settings, ...change(this.#settings) }
      for (const list of ['jobs', 'hidden', 'allowed'] as const)
        if (settings[list].length > MAX_ENTRIES[list])
          throw new NightshiftError('NS_E_TOO_LARGE', `the page's list "${list}" is full at ${MAX_ENTRIES[list]}`, {
            remedy: '"nightshift page" shows the entries; take one off with --remove'
          })
      await this.#context.store.batch([LAB_PAGE.put(settings)])
      this.#settings = settings
    })
  }
}

function withEntry(list: readonly string[], entry: string, isIn: boolean): readonly string[] {
  return [...list.filter(other => other !== entry), ...(isIn ? [entry] : [])]
}

function nameKey(name: string): string {
  return name.normalize('NFKC').toLowerCase()
}

/** Machines with the same name are added up, so that one person can lend several. */
function ranking(donations: readonly Donation[], by: 'publicName' | 'team', hidden: ReadonlySet<string>): Rank[] {
  const ranks = new Map<string, Rank>()
  for (const { [by]: given, ms, results } of donations) {
    if (given === undefined) continue
    const key = nameKey(given)
    const before = ranks.get(key) ?? { name: given, hours: 0, results: 0 }
    if (!hidden.has(key))
      ranks.set(key, { name: before.name, hours: before.hours + ms / HOUR_MS, results: before.results + results })
  }
  return [...ranks.values()].sort((a, b) => b.hours - a.hours).slice(0, MAX_RANKS)
}
