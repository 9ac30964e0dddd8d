import { mkdir, readdir } from 'node:fs/promises'
import { isIP } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import type { Donation } from '../coordinator/state.ts'
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { type BundleOffer, isValidOffer } from '../model/bundle.ts'
import { NightshiftError } from '../model/errors.ts'
import { publicNameOf, visibleLine } from '../model/invitation.ts'
import type { JobView } from '../model/job-view.ts'
import { programInJobName } from '../model/job-name.ts'
import {
  type LabView,
  MAX_PICTURE_BYTES,
  MAX_TITLE_CHARS,
  nameKey,
  type PageSettings,
  type Rank,
  type ShownJob
} from '../model/lab-page.ts'
import type { Clock, Store } from '../model/services.ts'
import { HOUR_MS, MIB } from '../model/units.ts'
import { hostNetwork, plainIp } from '../network/addresses.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import type { Invitations } from './invitations.ts'
import type { JobList } from './job-list.ts'
import type { User } from './records.ts'
import { LAB_PAGE } from './tables.ts'
import { pictureTypeOf } from './picture-type.ts'

/** The page shows the first few, and its visitor's own. */
const MAX_RANKS = 200
const MAX_NEWS = 10
/** By the start of a file, in hex. SVG is left out, because it can have scripts. */
const MAX_ENTRIES = { jobs: 20, hidden: 1000, allowed: 100 } as const

interface PageContext {
  readonly store: Store
  readonly dataDir: string
  readonly clock: Clock
  readonly jobList: JobList
  readonly invitations: Pick<Invitations, 'webOrigins'>
  readonly coordinator: Pick<CoordinatorAccess, 'content' | 'donations' | 'gauges' | 'eraseNames'>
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
    const page = new LabPage(context, stored ?? { about: '', jobs: [], hidden: [], allowed: [] })
    return page
  }

  get settings(): PageSettings {
    return this.#settings
  }

  async setAbout(about: string): Promise<void> {
    await this.#change(() => ({ about }))
  }

  /** The oldest news makes way. */
  async addNews(text: string): Promise<void> {
    const item = { at: this.#context.clock.now(), text: visibleLine(text) }
    if (item.text === '') throw new NightshiftError('NS_E_USAGE', 'the text is empty')
    await this.#change(({ news = [] }) => ({ news: [item, ...news].slice(0, MAX_NEWS) }))
  }

  /** @param position 1 for the newest */
  async removeNews(position: string): Promise<void> {
    const index = Number(position) - 1
    if (this.#settings.news?.[index] === undefined)
      throw new NightshiftError('NS_E_USAGE', `there is no news ${JSON.stringify(position)}`, {
        remedy: 'give its number, as "nightshift page" lists it'
      })
    await this.#change(({ news }) => ({ news: news?.filter((_, i) => i !== index) }))
  }

  /** @param sha256 of uploaded content */
  async setPicture(sha256: string, title = ''): Promise<void> {
    const { content } = this.#context.coordinator
    const isSmall = ((await content.size(sha256)) ?? 0) <= MAX_PICTURE_BYTES
    const type = isSmall ? pictureTypeOf(await buffer(content.read(sha256))) : undefined
    if (type === undefined)
      throw new NightshiftError(
        'NS_E_USAGE',
        `a picture is a whole, undamaged PNG, JPEG or WebP of up to ${MAX_PICTURE_BYTES / MIB} MiB`,
        { remedy: 'export it again, convert it, or scale it down' }
      )
    await this.#change(() => ({ picture: { sha256, type, title: visibleLine(title) } }), sha256)
  }

  /** Without a URL, the bundle must have been uploaded. */
  async setDownload(download: NonNullable<PageSettings['download']>): Promise<void> {
    if (!isValidOffer({ ...download, url: download.url ?? 'http://lab/' }))
      throw new NightshiftError('NS_E_USAGE', "the bundle's name or URL is not valid", {
        remedy: 'give a URL with http or https, and percent-encode its spaces, quotes and parentheses'
      })
    await this.#change(() => ({ download }), download.url === undefined ? download.sha256 : undefined)
  }

  async remove(what: 'picture' | 'download'): Promise<void> {
    await this.#change(() => ({ [what]: undefined }))
  }

  /** Where the picture or the bundle with this hash is stored. */
  fileOf(sha256: string): string {
    return join(this.#context.dataDir, 'page', sha256)
  }

  /** Undefined while the page is closed. */
  bundle(): BundleOffer | undefined {
    const { download } = this.#settings
    const [origin] = download === undefined ? [] : this.#context.invitations.webOrigins()
    if (download === undefined || origin === undefined) return undefined
    return { ...download, url: download.url ?? `${origin}/download` }
  }

  /**
   * @param id a job's id, or a unique prefix
   * @param title default: the job's name, without that of its input
   */
  async showJob(user: User, id: string, title?: string): Promise<void> {
    const { jobList } = this.#context
    const { order } = jobList.get(user, id)
    const source = jobList.sourceOf(order.id)
    const name = title ?? withoutInput(order, source.has(order.id) ? source.get(order.id) : undefined)
    const shown = { id: order.id, title: visibleLine(name).slice(0, MAX_TITLE_CHARS) || order.app }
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
    const { state, endedAt, chunks, open, isPaused } = source.get(id)
    const shown = { id, title, done: chunks.done, total: chunks.total }
    if (endedAt !== undefined) return [{ ...shown, state: state === 'COMPLETED' ? 'finished' : 'stopped' }]
    if (isPaused === true) return [{ ...shown, state: 'paused' }]
    if (open?.isClosed === false) return [{ ...shown, state: 'running', resultsPerHour: open.resultsPerHour }]
    return [{ ...shown, state: 'running' }]
  }

  /** @param upload the hash of content that the new settings need */
  async #change(change: (settings: PageSettings) => Partial<PageSettings>, upload?: string): Promise<void> {
    await this.#mutex(async () => {
      const settings = { ...this.#settings, ...change(this.#settings) }
      for (const list of ['jobs', 'hidden', 'allowed'] as const)
        if (settings[list].length > MAX_ENTRIES[list])
          throw new NightshiftError('NS_E_TOO_LARGE', `the page's list "${list}" is full at ${MAX_ENTRIES[list]}`, {
            remedy: '"nightshift page" shows the entries; take one off with --remove'
          })
      await mkdir(this.fileOf(''), { recursive: true, mode: 0o700 })
      if (upload !== undefined) await replaceFile(this.fileOf(upload), this.#context.coordinator.content.read(upload))
      await this.#context.store.batch([LAB_PAGE.put(settings)])
      this.#settings = settings
      const used = [settings.picture?.sha256, settings.download?.sha256]
      for (const name of await readdir(this.fileOf(''))) if (!used.includes(name)) await removeFile(this.fileOf(name))
    })
  }
}

/** A name that the user has chosen is kept whole. */
function withoutInput({ name, app }: Pick<JobView, 'name' | 'app'>, job: JobView | undefined): string {
  const start = programInJobName(name)
  // the app may have been given by its name, version or hash
  const isApp = [app, job?.app].some(reference => reference?.split('@')[0] === start.split('@')[0])
  return isApp || job?.isCommandJob === true ? start : name
}

function withEntry(list: readonly string[], entry: string, isIn: boolean): readonly string[] {
  return [...list.filter(other => other !== entry), ...(isIn ? [entry] : [])]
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
