import type { JobAccess, RunningTask } from '../coordinator/access/jobs.ts'
import { requireMemoryShare, SHARED_BYTES } from '../coordinator/io/memory-quota.ts'
import type { JobRecord } from '../coordinator/job-state.ts'
import type { Block } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import type { JobSummary } from '../model/job.ts'
import { LIMITS } from '../model/limits.ts'
import { memoryOf } from '../util/json-memory.ts'
import { type Order, type OrderedJob, orderOf, orderOfCommands } from './stored-order.ts'
import { OWNER } from './users.ts'
import type { User } from './records.ts'
import { orderingOf, type Orderings } from './sorting.ts'
import type { JobSource } from './job-source.ts'

/** Memory quota for one user's jobs. The owner is exempt from all of these limits. */
const MAX_BYTES = LIMITS.memberJobBytes
/** Per user, including ended jobs: listing, fair-share scheduling and cleanup iterate over all of them. */
const MAX_JOBS = LIMITS.memberJobs

/** Index of all drafts and jobs with their orders. Members see only their own. */
export class JobList {
  readonly #jobs: JobAccess
  readonly #commands: JobSource | undefined
  readonly #orders = new Map<string, Order>()
  readonly #sizes = new WeakMap<Order, number>()
  /** cached until an order is added or removed */
  #newestFirst: readonly Order[] | undefined
  /** job count at the last reconciliation; undefined if orders have changed since */
  #reconciledCount: number | undefined
  readonly #orderings: Orderings<Order>
  readonly #listeners = new Set<(id: string) => void>()

  constructor(jobs: JobAccess, commands?: JobSource) {
    this.#commands = commands
    if (commands !== undefined)
      jobs.onChange(id => {
        if (this.hasStarted(id) !== this.#orders.has(id)) this.#reconciledCount = undefined
      })
    this.#jobs = jobs
    const record = ({ id }: Order): Readonly<JobRecord> | undefined => jobs.record(id)
    this.#orderings = {
      createdAt: order => order.createdAt,
      startedAt: order => this.#summary(order.id)?.createdAt ?? Infinity,
      endedAt: order => this.#summary(order.id)?.endedAt ?? Infinity,
      name: order => order.name,
      state: order => this.#summary(order.id)?.state ?? 'DRAFT',
      paymentAmount: order => Number(record(order)?.spent ?? 0),
      numChunks: order => record(order)?.chunkCount ?? 0,
      appId: order => order.app,
      templateId: order => order.templateId
    }
  }

  /**
   * Finds a visible job by id or unique id prefix.
   * @throws NS_E_JOB_UNKNOWN, also for another user's job
   */
  get(user: User, id: string): OrderedJob {
    return this.#withJob(this.#visibleOrder(user, id))
  }

  #visibleOrder(user: User, id: string): Order {
    if (!this.#orders.has(id)) this.#reconcile()
    const full = this.#orders.has(id) ? id : this.#resolvePrefix(user, id)
    const order = this.#orders.get(full)
    if (order === undefined || !this.#exists(order) || !maySee(user, order))
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${id}`)
    return order
  }

  /** Where the job with exactly this id is kept. An unknown id counts as that of a partitioned job. */
  sourceOf(id: string): JobSource {
    return this.#commands?.has(id) === true ? this.#commands : this.#jobs
  }

  startedIds(): readonly string[] {
    return [...this.#jobs.ids(), ...(this.#commands?.ids() ?? [])]
  }

  /** Whether a job of either kind has exactly this id. */
  hasStarted(id: string): boolean {
    return this.sourceOf(id).has(id)
  }

  /** For a retry, which needs commands and an environment that only the client has. */
  refuseCommandJob(id: string): void {
    if (this.sourceOf(id) === this.#commands)
      throw new NightshiftError('NS_E_JOB_STATE', `the coordinator does not store the commands of job ${id}`, {
        remedy:
          'if a "nightshift map" has left commands undone, use "nightshift job retry" where it ran; ' +
          'otherwise run the program again, with the option resume of map() or the name of its Python Executor'
      })
  }

  /** @throws NS_E_JOB_STATE for a draft or a command job */
  partitioned(user: User, id: string): Order {
    const order = this.#visibleOrder(user, id)
    const isStarted = this.hasStarted(order.id)
    if (isStarted && this.sourceOf(order.id) === this.#jobs) return order
    const [what, remedy] = isStarted ? ['a command job', 'control it where it runs'] : ['a draft', 'run it first']
    throw new NightshiftError('NS_E_JOB_STATE', `job ${order.id} is ${what}`, { remedy })
  }

  appOf(id: string): Block {
    return this.#jobs.submitted(id).spec.app
  }

  runningTasks(id: string): readonly RunningTask[] {
    return this.sourceOf(id).running(id)
  }

  isVisible(user: User, id: string): boolean {
    if (!this.#orders.has(id)) this.#reconcile()
    const order = this.#orders.get(id)
    return order !== undefined && this.#exists(order) && maySee(user, order)
  }

  /** A page of the user's jobs, newest first by default. Administrators see all jobs. */
  page(
    user: User,
    { offset, limit, orderBy, wanted }: JobPageQuery
  ): { readonly total: number; readonly ids: readonly string[] } {
    this.#reconcile()
    const all = (this.#newestFirst ??= [...this.#orders.values()].sort((a, b) => b.createdAt - a.createdAt))
    const { states } = wanted ?? {}
    const text = wanted?.text?.toLowerCase()
    const isWanted = (order: Order): boolean =>
      maySee(user, order) &&
      (text === undefined || `${order.id} ${order.name} ${order.app}`.toLowerCase().includes(text)) &&
      (states === undefined || states.includes(this.#summary(order.id)?.state ?? 'DRAFT'))
    // Fast path: an administrator's unfiltered list needs no scan.
    const found = wanted === undefined && user.role === 'admin' ? all : all.filter(isWanted)
    const ordering = orderingOf(orderBy, this.#orderings)
    const page = (ordering === undefined ? found : [...found].sort(ordering)).slice(offset, offset + limit)
    return { total: found.length, ids: page.map(({ id }) => id) }
  }

  /** Disk usage of each job, in bytes. */
  async sizesOf(ids: readonly string[]): Promise<ReadonlyMap<string, number | undefined>> {
    const sized = await this.#jobs.withSizes(ids.filter(id => this.#jobs.has(id)).map(id => this.#jobs.get(id)))
    return new Map(sized.map(({ id, bytes }) => [id, bytes]))
  }

  running(user: User): readonly (RunningTask & { readonly jobId: string })[] {
    this.#reconcile()
    return [...this.#orders.values()]
      .filter(order => maySee(user, order) && this.#summary(order.id)?.state === 'RUNNING')
      .flatMap(({ id }) => this.runningTasks(id).map(task => ({ jobId: id, ...task })))
  }

  /** Subscribes to job creation, changes and removal. Returns the unsubscribe function. */
  onChange(listener: (id: string) => void): () => void {
    const stop = this.#jobs.onChange(listener)
    this.#listeners.add(listener)
    return () => {
      stop()
      this.#listeners.delete(listener)
    }
  }

  /** Looks up an order by exact id, without an access check. */
  order(id: string): Order | undefined {
    return this.#orders.get(id)
  }

  drafts(): readonly Order[] {
    return [...this.#orders.values()].filter(({ id, isStarted }) => isStarted !== true && !this.#jobs.has(id))
  }

  /** Inserts or replaces an order. */
  put(order: Order): OrderedJob {
    this.#orders.set(order.id, order)
    this.#noteChange(order.id)
    return this.#withJob(order)
  }

  remove(id: string): void {
    this.#orders.delete(id)
    this.#noteChange(id)
  }

  /** @throws NS_E_TOO_LARGE if the order would exceed its user's quota */
  checkQuota(order: Order, sharedBytes = SHARED_BYTES): void {
    if (order.user === OWNER) return
    if (JSON.stringify({ ...order, files: [] }).length > LIMITS.jobChars) {
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `a job may have ${LIMITS.jobChars / 1024 ** 2} MiB besides its files`,
        { remedy: 'send long parameters as a file' }
      )
    }
    let [jobs, bytes, jobBytes, ofOthers] = [1, this.#sizeOf(order), 0, 0]
    for (const other of this.#orders.values()) {
      if (other.user === OWNER || other.id === order.id) continue
      if (other.user !== order.user) {
        ofOthers += this.#sizeOf(other) + (other.jobBytes ?? 0)
        continue
      }
      jobs++
      bytes += this.#sizeOf(other)
      jobBytes += other.jobBytes ?? 0
    }
    if (jobs > MAX_JOBS) {
      throw new NightshiftError('NS_E_TOO_LARGE', `a user may have ${MAX_JOBS} jobs, ended ones included`, {
        remedy: 'delete those that are no longer needed'
      })
    }
    if (bytes <= MAX_BYTES && bytes + jobBytes <= LIMITS.memberJobTotalBytes)
      return requireMemoryShare(bytes + jobBytes, ofOthers, sharedBytes)
    throw new NightshiftError('NS_E_TOO_LARGE', `the jobs of a user may have ${MAX_BYTES / 1024 ** 2} MiB together`, {
      remedy: 'delete some, or send long parameters as a file'
    })
  }

  #summary(id: string): JobSummary | undefined {
    return this.sourceOf(id).summary(id)
  }

  #sizeOf(order: Order): number {
    return this.#sizes.getOrInsertComputed(order, () => memoryOf(order))
  }

  /** Creates in-memory orders for jobs that have none, and drops the orders of removed jobs. */
  #reconcile(): void {
    if (this.#reconciledCount === this.#jobs.count) return
    for (const id of this.#jobs.ids()) if (!this.#orders.has(id)) this.put(orderOf(id, this.#jobs.submitted(id)))
    for (const id of this.#commands?.ids() ?? [])
      if (!this.#orders.has(id)) this.put(orderOfCommands(this.sourceOf(id).get(id)))
    for (const order of this.#orders.values()) if (!this.#exists(order)) this.remove(order.id)
    this.#reconciledCount = this.#jobs.count
  }

  #noteChange(id: string): void {
    this.#newestFirst = undefined
    this.#reconciledCount = undefined
    for (const listener of this.#listeners) listener(id)
  }

  /** False if the order's job was deleted or has expired. */
  #exists(order: Order): boolean {
    return order.isStarted !== true || this.hasStarted(order.id)
  }

  #withJob(order: Order): OrderedJob {
    const { id } = order
    const source = this.sourceOf(id)
    return source.has(id) ? { order, job: source.get(id), entered: source.entered(id) } : { order }
  }

  #resolvePrefix(user: User, start: string): string {
    const prefix = start.startsWith('j-') ? start : `j-${start}`
    const found = [...this.#orders.values()].filter(order => order.id.startsWith(prefix) && maySee(user, order))
    if (found.length > 1)
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `${start} is the beginning of ${found.length} job ids`, {
        remedy: 'give more of the id'
      })
    return prefix.length > 2 ? (found[0]?.id ?? '') : ''
  }
}

interface JobPageQuery {
  readonly offset: number
  readonly limit: number
  /** see `orderingOf` */
  readonly orderBy?: string | undefined
  readonly wanted?: JobFilter
}

interface JobFilter {
  readonly text?: string
  /** states of the coordinator, and DRAFT */
  readonly states?: readonly string[]
}

const maySee = (user: User, order: Order): boolean => order.user === user.id || user.role === 'admin'
