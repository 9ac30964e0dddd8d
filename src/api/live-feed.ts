import type { ChunkWatch } from '../coordinator/access/chunks.ts'
import { NightshiftError } from '../model/errors.ts'
import type { User } from '../service/records.ts'
import type { Service } from '../service/service.ts'
import { jobUpdateView } from './routes/job-schemas.ts'
import { FeedBroadcaster } from './feed-broadcaster.ts'
import { PendingJobUpdates } from './pending-updates.ts'

/** Rounds buffered for a slow reader. Beyond that it is disconnected, and the dashboard reconnects. */
const MAX_WAITING = 20

/** Job events are split at this size, since a stalled reader holds a whole event in memory. */
const EVENT_CHARS = 64 * 1024

/** A connected dashboard. */
interface Subscriber {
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
interface Update {
  readonly changes: string
  readonly all: () => string
}

/**
 * Streams job, machine and chunk updates to dashboards a few times per second. Each update is computed and encoded
 * once, however many are connected.
 */
export class LiveFeed {
  readonly #service: Service
  readonly #rounds: FeedBroadcaster<Subscriber>
  /** last published JSON of each machine */
  #machines: ReadonlyMap<string, string> = new Map()
  readonly #chunks = new Map<string, ChunkWatch>()
  readonly #pending: PendingJobUpdates

  constructor(service: Service) {
    this.#service = service
    this.#pending = new PendingJobUpdates(service.coordinator.jobs)
    this.#rounds = new FeedBroadcaster(
      service.jobList,
      async (changed, subscribers) => await this.#publish(changed, subscribers)
    )
  }

  /** Server-sent events, until the signal aborts. */
  read(user: User, job: string | undefined, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const take = (): Buffer | undefined => {
      if (subscriber.error !== undefined) throw subscriber.error
      return subscriber.waiting.shift()
    }
    const subscriber: Subscriber = { user, job, isNew: true, waiting: [], behind: 0, take }
    return this.#rounds.read(subscriber, signal)
  }

  async #publish(changed: readonly string[], subscribers: readonly Subscriber[]): Promise<void> {
    const chunks = await this.#chunkUpdates(new Set(changed), subscribers)
    const machines = this.#machineUpdates()
    const jobs = this.#jobUpdates(changed, subscribers)
    const isListNew = changed.some(id => !this.#service.jobList.hasStarted(id))
    const known = new Map<string, readonly Buffer[]>()
    const once = (key: readonly unknown[], make: () => readonly string[]): readonly Buffer[] => {
      const name = JSON.stringify(key)
      return known.getOrInsertComputed(name, () => make().flatMap(text => (text === '' ? [] : Buffer.from(text))))
    }
    for (const subscriber of subscribers) {
      const { user, job = '', isNew } = subscriber
      const textOf = (news: Update | undefined): string => (isNew ? news?.all() : news?.changes) ?? ''
      // Clients choose job ids, so a deleted draft's id may now belong to another user.
      const maySeeChunks = chunks.has(job) && this.#service.jobList.isVisible(user, job)
      enqueueEvents(subscriber, [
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
  #jobUpdates(
    changed: readonly string[],
    subscribers: readonly Subscriber[]
  ): (user: User, ids?: readonly string[]) => readonly string[] {
    const { jobList } = this.#service
    const known = this.#dueJobs(changed, subscribers)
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
        const text = known.getOrInsertComputed(id, () => JSON.stringify(jobUpdateView(jobList.get(user, id))))
        jobs.push(text)
        chars += text.length
        if (chars > EVENT_CHARS) end()
      }
      end()
      return events
    }
  }

  /** Updates of the changed jobs that fit into this round, by id. */
  #dueJobs(changed: readonly string[], subscribers: readonly Subscriber[]): Map<string, string> {
    const { jobList } = this.#service
    const due = new Map<string, string>()
    this.#pending.takeRound(changed, id => {
      const subscriber = subscribers.find(({ user }) => jobList.hasStarted(id) && jobList.isVisible(user, id))
      if (subscriber === undefined) return 0
      const text = JSON.stringify(jobUpdateView(jobList.get(subscriber.user, id)))
      due.set(id, text)
      return text.length
    })
    return due
  }

  #machineUpdates(): Update {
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
  async #chunkUpdates(
    changed: ReadonlySet<string>,
    subscribers: readonly Subscriber[]
  ): Promise<ReadonlyMap<string, Update>> {
    const { jobs } = this.#service.coordinator
    const opened = new Set(subscribers.flatMap(({ job }) => (job !== undefined && jobs.has(job) ? job : [])))
    for (const job of this.#chunks.keys()) if (!opened.has(job)) this.#chunks.delete(job)
    const news = new Map<string, Update>()
    for (const job of opened) {
      try {
        const known = this.#chunks.get(job)
        const watch = known ?? jobs.watchChunks(job)
        this.#chunks.set(job, watch)
        const changes = known === undefined || changed.has(job) ? await watch.poll() : []
        const all = (): string => JSON.stringify({ job, all: Buffer.from(watch.steps).toString('base64') })
        const some = changes?.length === 0 ? '' : JSON.stringify({ job, changes })
        news.set(job, { all, changes: changes === undefined ? all() : some })
      } catch (error) {
        // The job may have been removed. Fail only its subscribers.
        this.#chunks.delete(job)
        for (const subscriber of subscribers) if (subscriber.job === job) subscriber.error = error
      }
    }
    return news
  }
}

function enqueueEvents(subscriber: Subscriber, events: readonly Buffer[]): void {
  subscriber.isNew = false
  subscriber.behind = subscriber.waiting.length === 0 ? 0 : subscriber.behind + 1
  if (subscriber.behind > MAX_WAITING)
    subscriber.error ??= new NightshiftError('NS_E_ABORTED', 'the reader of live events is too slow for them')
  if (subscriber.error === undefined) subscriber.waiting.push(...events)
  else subscriber.waiting.length = 0
}

const eventText = (event: string, data: string): string => (data === '' ? '' : `event: ${event}\ndata: ${data}\n\n`)
