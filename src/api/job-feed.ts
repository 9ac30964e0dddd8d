import type { RunningTask } from '../coordinator/access/jobs.ts'
import { NightshiftError } from '../model/errors.ts'
import type { User } from '../service/records.ts'
import type { Service } from '../service/service.ts'
import type { FeedFormat } from './streaming-response.ts'
import { FeedBroadcaster } from './feed-broadcaster.ts'
import { jobUpdateView } from './routes/job-schemas.ts'
import { PendingJobUpdates } from './pending-updates.ts'

/** Task messages buffered for a slow reader. */
const MAX_WAITING = 1000
/** A reader with a larger backlog is disconnected, since the number of jobs in it is unbounded. */
const MAX_WAITING_CHARS = 16 * 1024 * 1024
/**
 * Task updates per job and round. The rest follow in later rounds if still running. A job may have hundreds of tasks
 * per second and hundreds of readers.
 */
const MAX_TASKS_PER_ROUND = 100

/** A job or task update, as JSON. */
interface Message {
  readonly event: 'job' | 'task'
  readonly text: string
}

type Messages = readonly (readonly [key: string, message: Message])[]

/** Characters encoded at a time for one reader. */
const PIECE_CHARS = 64 * 1024

/** One round's messages, keyed by job or task. A small round is encoded once for all readers. */
class Round {
  readonly messages: ReadonlyMap<string, Message>
  readonly isShort: boolean
  readonly #encoded = new Map<FeedFormat, Buffer>()

  constructor(messages: ReadonlyMap<string, Message>) {
    this.messages = messages
    let chars = 0
    for (const { text } of messages.values()) chars += text.length
    this.isShort = chars <= PIECE_CHARS
  }

  in(format: FeedFormat): Buffer {
    return this.#encoded.getOrInsertComputed(format, () => encode([...this.messages.values()], format))
  }
}

/**
 * A reader's unsent messages: the latest for each job and for the most recently changed tasks. Messages are shared
 * between readers and encoded incrementally.
 */
class Backlog {
  readonly #jobs = new Map<string, Message>()
  readonly #tasks = new Map<string, Message>()
  #chars = 0
  #hasOverflowed = false

  get isEmpty(): boolean {
    return this.#chars === 0
  }

  add({ messages }: Round): void {
    this.#hasOverflowed ||= this.#chars > MAX_WAITING_CHARS
    if (this.#hasOverflowed) {
      this.#jobs.clear()
      return
    }
    for (const [key, message] of messages) {
      const bucket = message.event === 'job' ? this.#jobs : this.#tasks
      this.#drop(bucket, key)
      bucket.set(key, message)
      this.#chars += message.text.length
    }
    for (const key of this.#tasks.keys()) {
      if (this.#tasks.size <= MAX_WAITING) break
      this.#drop(this.#tasks, key)
    }
  }

  #drop(bucket: Map<string, Message>, key: string): void {
    this.#chars -= bucket.get(key)?.text.length ?? 0
    bucket.delete(key)
  }

  take(format: FeedFormat): Buffer | undefined {
    if (this.#hasOverflowed) throw new NightshiftError('NS_E_ABORTED', 'the reader of events is too slow for them')
    const taken: Message[] = []
    let chars = 0
    for (const bucket of [this.#jobs, this.#tasks])
      for (const [key, message] of bucket) {
        if (chars > PIECE_CHARS) break
        this.#drop(bucket, key)
        taken.push(message)
        chars += message.text.length
      }
    return taken.length === 0 ? undefined : encode(taken, format)
  }
}

function encode(messages: readonly Message[], format: FeedFormat): Buffer {
  const texts = messages.map(({ event, text }) =>
    format === 'events' ? `event: ${event}\ndata: ${text}\n\n` : `${text}\n`
  )
  return Buffer.from(texts.join(''))
}

interface JobReader {
  readonly user: User
  /** the latest round, if the reader is otherwise caught up */
  next: Round | undefined
  readonly backlog: Backlog
  readonly take: () => Buffer | undefined
}

/** Streams job and task updates to the readers that may see them. */
export class JobFeed {
  readonly #service: Service
  readonly #rounds: FeedBroadcaster<JobReader>
  /** last reported task states, by job */
  readonly #tasks = new Map<string, Map<string, RunningTask>>()
  readonly #pending: PendingJobUpdates

  constructor(service: Service) {
    this.#service = service
    this.#pending = new PendingJobUpdates(service.coordinator.jobs)
    this.#rounds = new FeedBroadcaster(service.coordinator.jobs, (changed, readers) => this.#publish(changed, readers))
  }

  /** Yields updates until the signal aborts. */
  read(user: User, format: FeedFormat, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const reader: JobReader = {
      user,
      next: undefined,
      backlog: new Backlog(),
      take: () => {
        const round = reader.next
        reader.next = undefined
        return round?.in(format) ?? reader.backlog.take(format)
      }
    }
    return this.#rounds.read(reader, signal)
  }

  #publish(ids: readonly string[], readers: readonly JobReader[]): void {
    const { jobList } = this.#service
    if (readers.length === 0) this.#tasks.clear()
    const updates: (readonly [id: string, messages: Messages])[] = []
    this.#pending.takeRound(ids, id => {
      const messages = this.#messagesOf(id, readers)
      updates.push([id, messages])
      return messages.reduce((chars, [, { text }]) => chars + text.length, 0)
    })
    const rounds = new Map<string, Round>()
    for (const reader of readers) {
      const { user } = reader
      const round = rounds.getOrInsertComputed(
        user.id,
        () => new Round(new Map(updates.flatMap(([id, messages]) => (jobList.isVisible(user, id) ? messages : []))))
      )
      if (round.messages.size === 0) continue
      const { next, backlog } = reader
      const isCaughtUp = next === undefined && backlog.isEmpty
      reader.next = isCaughtUp && round.isShort ? round : undefined
      if (next !== undefined) backlog.add(next)
      if (reader.next === undefined) backlog.add(round)
    }
  }

  /** The job's current state and its task changes since the last round; empty if it was removed. */
  #messagesOf(id: string, readers: readonly JobReader[]): Messages {
    const { jobList } = this.#service
    if (!jobList.hasStarted(id)) this.#tasks.delete(id)
    const reader = readers.find(({ user }) => jobList.hasStarted(id) && jobList.isVisible(user, id))
    if (reader === undefined) return []
    return [[id, messageOf('job', jobUpdateView(jobList.get(reader.user, id)))], ...this.#taskMessages(id)]
  }

  #taskMessages(jobId: string): Messages {
    const running = this.#service.jobList.runningTasks(jobId)
    const now = new Map(running.map(task => [`${task.id}/${task.attempt}`, task]))
    const known = this.#tasks.get(jobId) ?? new Map<string, RunningTask>()
    const ended = [...known]
      .filter(([key]) => !now.has(key))
      .map(([key, task]) => [key, { ...task, state: ENDED }] as const)
    const changed = [...now].filter(([key, { state }]) => known.get(key)?.state !== state)
    const updates = [...ended, ...changed]
    if (updates.length > MAX_TASKS_PER_ROUND) this.#pending.add(jobId)
    const reported = updates.slice(0, MAX_TASKS_PER_ROUND)
    for (const [key, task] of reported) {
      if (task.state === ENDED) known.delete(key)
      else known.set(key, task)
    }
    if (known.size === 0) this.#tasks.delete(jobId)
    else this.#tasks.set(jobId, known)
    return reported.map(([key, task]) => [key, messageOf('task', { ...task, jobId })])
  }
}

const ENDED = 'ENDED'

const messageOf = (event: Message['event'], data: object): Message => ({
  event,
  text: JSON.stringify({ result: { event, data: { '@type': `type.googleapis.com/bytenite.${event}`, ...data } } })
})
