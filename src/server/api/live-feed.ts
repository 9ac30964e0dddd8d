import type { ChunkWatch } from '../../coordinator/access/chunks.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { User } from '../service/records.ts'
import type { Service } from '../service/service.ts'
import { jobNews } from './routes/job-shapes.ts'
import { Rounds } from './rounds.ts'
import { UntoldJobs } from './untold-jobs.ts'

/** Rounds that are kept for a slow reader. The connection of a slower one ends, and its page connects again. */
const MAX_WAITING = 20

/** An event with jobs ends after so many characters: a reader that stops in the middle of one has it in memory. */
const EVENT_CHARS = 64 * 1024

/** An open page. */
interface Page {
  readonly user: User
  /** whose chunks it shows */
  readonly job: string | undefined
  /** it has heard nothing yet */
  isNew: boolean
  /** events that it has not taken. Other pages have the same ones, so that many slow readers cost no more than one. */
  readonly waiting: Buffer[]
  /** rounds since it last had taken all */
  behind: number
  /** why there is no more news for it */
  error?: unknown
  readonly take: () => Buffer | undefined
}

/** What a round says of something: the changes for pages that know what was before, and all of it for new pages. */
interface News {
  readonly changes: string
  readonly all: () => string
}

/**
 * Tells open pages of jobs, machines and chunks, a few times a second. Everything is looked at and encoded once,
 * however many pages there are.
 */
export class LiveFeed {
  readonly #service: Service
  readonly #rounds: Rounds<Page>
  /** each machine as JSON text, as it was told last */
  #machines: ReadonlyMap<string, string> = new Map()
  readonly #chunks = new Map<string, ChunkWatch>()
  readonly #untold: UntoldJobs

  constructor(service: Service) {
    this.#service = service
    this.#untold = new UntoldJobs(service.coordinator.jobs)
    this.#rounds = new Rounds(service.jobList, async (changed, pages) => await this.#tell(changed, pages))
  }

  /** Server-sent events, until the signal aborts. */
  read(user: User, job: string | undefined, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const take = (): Buffer | undefined => {
      if (page.error !== undefined) throw page.error
      return page.waiting.shift()
    }
    const page: Page = { user, job, isNew: true, waiting: [], behind: 0, take }
    return this.#rounds.read(page, signal)
  }

  async #tell(changed: readonly string[], pages: readonly Page[]): Promise<void> {
    const chunks = await this.#lookAtChunks(new Set(changed), pages)
    const machines = this.#lookAtMachines()
    const jobs = this.#lookAtJobs(changed, pages)
    const isListNew = changed.some(id => !this.#service.jobList.hasStarted(id))
    const known = new Map<string, readonly Buffer[]>()
    const once = (key: readonly unknown[], make: () => readonly string[]): readonly Buffer[] => {
      const name = JSON.stringify(key)
      const events = known.get(name) ?? make().flatMap(text => (text === '' ? [] : Buffer.from(text)))
      known.set(name, events)
      return events
    }
    for (const page of pages) {
      const { user, job = '', isNew } = page
      const textOf = (news: News | undefined): string => (isNew ? news?.all() : news?.changes) ?? ''
      // users choose ids: that of a deleted draft can be another user's by now
      const maySeeChunks = chunks.has(job) && this.#service.jobList.isVisible(user, job)
      tellPage(page, [
        // not which: a removed job may have been another user's
        ...once(['lists'], () => [eventText('lists', isListNew ? 'true' : '')]),
        ...once(['jobs', user.id], () => jobs(user)),
        ...(isNew ? once(['opened', user.id, job], () => jobs(user, [job])) : []),
        ...(maySeeChunks ? once(['chunks', job, isNew], () => [eventText('chunks', textOf(chunks.get(job)))]) : []),
        ...once(['machines', isNew], () => [eventText('machines', textOf(machines))])
      ])
    }
  }

  /** Events with those of some jobs that somebody may see: the changed ones, or one that they have just opened. */
  #lookAtJobs(
    changed: readonly string[],
    pages: readonly Page[]
  ): (user: User, ids?: readonly string[]) => readonly string[] {
    const { jobList } = this.#service
    const known = this.#dueJobs(changed, pages)
    const due = [...known.keys()]
    return (user, ids = due) => {
      const events: string[] = []
      let jobs: string[] = []
      let chars = 0
      const end = (): void => {
        if (jobs.length > 0) events.push(eventText('jobs', `[${jobs.join()}]`))
        jobs = []
        chars = 0
      }
      for (const id of ids) {
        if (!jobList.hasStarted(id) || !jobList.isVisible(user, id)) continue
        const text = known.get(id) ?? JSON.stringify(jobNews(jobList.get(user, id)))
        known.set(id, text)
        jobs.push(text)
        chars += text.length
        if (chars > EVENT_CHARS) end()
      }
      end()
      return events
    }
  }

  /** The news of the changed jobs that have room in this round, by id. */
  #dueJobs(changed: readonly string[], pages: readonly Page[]): Map<string, string> {
    const { jobList } = this.#service
    const due = new Map<string, string>()
    this.#untold.takeRound(changed, id => {
      const page = pages.find(({ user }) => jobList.hasStarted(id) && jobList.isVisible(user, id))
      if (page === undefined) return 0
      const text = JSON.stringify(jobNews(jobList.get(page.user, id)))
      due.set(id, text)
      return text.length
    })
    return due
  }

  #lookAtMachines(): News {
    const before = this.#machines
    this.#machines = new Map(this.#service.coordinator.workers().map(view => [view.peer, JSON.stringify(view)]))
    const changed = [...this.#machines].filter(([peer, text]) => before.get(peer) !== text)
    const gone = [...before.keys()].filter(peer => !this.#machines.has(peer))
    const text = (machines: readonly string[]): string =>
      `{"changed":[${machines.join()}],"gone":${JSON.stringify(gone)}}`
    return {
      changes: changed.length + gone.length === 0 ? '' : text(changed.map(([, machine]) => machine)),
      all: () => text([...this.#machines.values()])
    }
  }

  /** The chunks of each job that somebody has open. */
  async #lookAtChunks(changed: ReadonlySet<string>, pages: readonly Page[]): Promise<ReadonlyMap<string, News>> {
    const { jobs } = this.#service.coordinator
    const opened = new Set(pages.flatMap(({ job }) => (job !== undefined && jobs.has(job) ? job : [])))
    for (const job of this.#chunks.keys()) if (!opened.has(job)) this.#chunks.delete(job)
    const news = new Map<string, News>()
    for (const job of opened) {
      try {
        const known = this.#chunks.get(job)
        const watch = known ?? jobs.watchChunks(job)
        this.#chunks.set(job, watch)
        const changes = known === undefined || changed.has(job) ? await watch.look() : []
        const all = (): string => JSON.stringify({ job, all: Buffer.from(watch.steps).toString('base64') })
        const some = changes?.length === 0 ? '' : JSON.stringify({ job, changes })
        news.set(job, { all, changes: changes === undefined ? all() : some })
      } catch (error) {
        // the job may have been removed meanwhile; pages that show another one go on
        this.#chunks.delete(job)
        for (const page of pages) if (page.job === job) page.error = error
      }
    }
    return news
  }
}

function tellPage(page: Page, events: readonly Buffer[]): void {
  page.isNew = false
  page.behind = page.waiting.length === 0 ? 0 : page.behind + 1
  if (page.behind > MAX_WAITING)
    page.error ??= new NightshiftError('NS_E_ABORTED', 'the reader of live events is too slow for them')
  if (page.error === undefined) page.waiting.push(...events)
  else page.waiting.length = 0
}

const eventText = (event: string, data: string): string => (data === '' ? '' : `event: ${event}\ndata: ${data}\n\n`)
