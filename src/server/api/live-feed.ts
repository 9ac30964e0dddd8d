import type { ChunkWatch } from '../../coordinator/access/chunks.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { User } from '../service/records.ts'
import type { Service } from '../service/service.ts'
import { jobNews } from './routes/job-shapes.ts'
import { Rounds } from './rounds.ts'
import { UntoldJobs } from './untold-jobs.ts'

/** Rounds buffered for a slow reader. Beyond that it is disconnected, and the dashboard reconnects. */
const MAX_WAITING = 20

/** Job events are split at this size, since a stalled reader holds a whole event in memory. */
const EVENT_CHARS = 64 * 1024

/** A connected dashboard. */
interface Page {
  readonly user: User
  /** the job whose chunks it shows */
  readonly job: string | undefined
  /** has not received its initial snapshot */
  isNew: boolean
  /** unsent events; the buffers are shared, so many slow readers cost no more than one */
  readonly waiting: Buffer[]
  /** rounds since it was last caught up */
  behind: number
  /** why its stream ended */
  error?: unknown
  readonly take: () => Buffer | undefined
}

/** A delta for existing subscribers, and a snapshot for new ones. */
interface News {
  readonly changes: string
  readonly all: () => string
}

/**
 * Streams job, machine and chunk updates to dashboards a few times per second. Each update is computed and encoded
 * once, however many are connected.
 */
export class LiveFeed {
  readonly #service: Service
  readonly #rounds: Rounds<Page>
  /** last published JSON of each machine */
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
      // Clients choose job ids, so a deleted draft's id may now belong to another user.
      const maySeeChunks = chunks.has(job) && this.#service.jobList.isVisible(user, job)
      tellPage(page, [
        // Carries no id: the removed job may have been another user's.
        ...once(['lists'], () => [eventText('lists', isListNew ? 'true' : '')]),
        ...once(['jobs', user.id], () => jobs(user)),
        ...(isNew ? once(['opened', user.id, job], () => jobs(user, [job])) : []),
        ...(maySeeChunks ? once(['chunks', job, isNew], () => [eventText('chunks', textOf(chunks.get(job)))]) : []),
        ...once(['machines', isNew], () => [eventText('machines', textOf(machines))])
      ])
    }
  }

  /** Returns a builder of events for the jobs visible to a user: the changed ones, or those in `ids`. */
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

  /** Updates of the changed jobs that fit into this round, by id. */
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

  /** Chunk updates for every job that is open in a dashboard. */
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
        // The job may have been removed. Fail only its subscribers.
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
