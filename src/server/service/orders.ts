import { createHmac } from 'node:crypto'
import type { JobAccess } from '../../coordinator/access/jobs.ts'
import { inputNotUploaded, type RequireRight } from '../../coordinator/io/submit.ts'
import { Limiter } from '../../limits/limiter.ts'
import { kindOf } from '../../model/address.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { AssemblyChange, Submission } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Clock, Random, Store } from '../../model/services.ts'
import { newJobId } from '../../model/task.ts'
import { notWritable } from '../../data/sources/http.ts'
import { compacted, memoryOf } from '../../util/json-memory.ts'
import type { JobPlan } from '../../coordinator/reports/plan.ts'
import type { People } from './people.ts'
import type { User } from './records.ts'
import type { Catalog } from './catalog.ts'
import type { ContentRights } from './content-rights.ts'
import type { JobList } from './job-list.ts'
import {
  merged,
  type Order,
  type OrderChange,
  type OrderedJob,
  type Params,
  partsOf,
  submissionOf,
  requireSource
} from './stored-order.ts'
import type { ServiceKey } from './service-key.ts'
import type { Places } from './places.ts'
import { ORDERS } from './tables.ts'
import type { Templates } from './templates.ts'
import type { Uploads } from './uploads.ts'

interface OrderContext {
  readonly store: Store
  readonly key: ServiceKey
  readonly people: Pick<People, 'user'>
  readonly jobs: JobAccess
  readonly list: JobList
  readonly templates: Templates
  readonly catalog: Catalog
  readonly rights: ContentRights
  readonly uploads: Uploads
  readonly places: Places
  readonly clock: Clock
  readonly random: Random
}

/** What users do with jobs, from the first draft on. */
export class Orders {
  readonly #context: OrderContext
  readonly #list: JobList
  /** jobs that were started, and have their file still to be copied */
  readonly #uploaded = new Set<string>()
  /** orders that are being stored or started */
  readonly #busy = new Set<Order>()
  /** by user and id: a change that is stored beside another would undo it */
  readonly #changes = new Limiter(1)

  private constructor(context: OrderContext) {
    this.#context = context
    this.#list = context.list
  }

  static async open(context: OrderContext): Promise<Orders> {
    const orders = new Orders(context)
    const stored: Order[] = []
    for await (const order of ORDERS.values(context.store)) stored.push(order)
    for (const order of stored.sort((a, b) => a.createdAt - b.createdAt)) context.list.put(order)
    for (const order of stored) {
      if (context.jobs.has(order.id)) {
        if (order.isStarted !== true) await orders.#noteStart(order)
        orders.#noteUpload(order)
      } else if (order.isStarted === true) await orders.#forget(order.id)
    }
    context.jobs.onChange(id => orders.#letUploadGo(id))
    await context.uploads.keepOnly(id => orders.wantsUpload(id))
    return orders
  }

  /**
   * Makes a job. One that is there already under its id is changed while it does not run, and else shown as it is: so a
   * request whose answer was lost can be sent again.
   * @param options.startsNow runs it at once; nothing is left of a job that cannot start
   * @throws NS_E_TEMPLATE_INVALID, or NS_E_CONFIG when no app is named
   */
  async create(
    user: User,
    wanted: OrderChange,
    {
      id = newJobId(this.#context.random),
      startsNow = false,
      requireRight
    }: { readonly id?: string; readonly startsNow?: boolean; readonly requireRight?: RequireRight } = {}
  ): Promise<OrderedJob> {
    if (this.#list.order(id) !== undefined || this.#list.hasStarted(id)) {
      const there = this.#list.get(user, id)
      requireOwn(user, there.order)
      if (there.job !== undefined) return there
      const changed = await this.change(user, id, wanted, requireRight)
      return startsNow ? await this.run(user, id, {}, requireRight) : changed
    }
    if (!startsNow && this.#list.drafts().filter(order => order.user === user.id).length >= LIMITS.draftJobs)
      throw new NightshiftError('NS_E_TOO_LARGE', `${LIMITS.draftJobs} jobs wait to be run, and more are not allowed`, {
        remedy: 'run some of them, or delete them'
      })
    const order = await this.#orderOf(user, wanted, id)
    if (startsNow) return await this.#start(order, requireRight)
    return await this.#withId(order, async () => await this.#save(order))
  }

  /** Hashes of the blocks that jobs to come name, as drafts and templates say. */
  async blocksNamed(): Promise<ReadonlySet<string>> {
    const names = [...this.#list.drafts(), ...(await this.#context.templates.all())].flatMap(
      ({ app, partitioner, assembler }) => [app, partitioner, assembler]
    )
    return new Set(names.flatMap(name => (name.startsWith('sha256:') ? name.slice(7) : [])))
  }

  /** Tells what a job would cost and take. Nothing is stored or started. */
  async plan(user: User, wanted: OrderChange, chunks: number | undefined, signal: AbortSignal): Promise<JobPlan> {
    return await this.#plan(await this.#orderOf(user, wanted, newJobId(this.#context.random)), chunks, signal)
  }

  /** What a job that does not run yet would cost and take. */
  async planOf(user: User, id: string, signal: AbortSignal): Promise<JobPlan> {
    return await this.#plan(this.#draft(user, id), undefined, signal)
  }

  async #plan(order: Order, chunks: number | undefined, signal: AbortSignal): Promise<JobPlan> {
    return await this.#context.jobs.plan(await this.#requestOf(order), { user: order.user }, chunks, signal)
  }

  /** The id of the job that a user makes with an idempotency key. Others cannot work it out, and take it first. */
  idFor(user: User, key: string): string {
    const digest = createHmac('sha256', this.#context.key.for('jobs')).update(`${user.id}\n${key}`).digest()
    return newJobId({ bytes: count => digest.subarray(0, count) })
  }

  async #orderOf(user: User, wanted: OrderChange, id: string): Promise<Order> {
    const { clock, templates } = this.#context
    const { templateId = '' } = wanted
    const template = templateId === '' ? undefined : await templates.get(user.id, templateId)
    const order: Order = {
      description: '',
      partitioner: 'passthrough',
      assembler: 'passthrough',
      app: '',
      ...(template === undefined ? {} : partsOf(template)),
      ...wanted,
      templateId,
      id,
      user: user.id,
      createdAt: clock.now(),
      name: wanted.name ?? template?.id ?? wanted.app ?? '',
      params: merged(template?.params, wanted.params),
      config: { ...template?.config, ...wanted.config }
    }
    requireSource(order)
    if (order.app !== '') return order
    throw new NightshiftError('NS_E_CONFIG', 'the job names neither a template nor an app', {
      remedy: 'set templateId, or app'
    })
  }

  /**
   * Changes an order that does not run yet. Parameters replace those of the same block.
   * @throws NS_E_FORBIDDEN when it is of another user, whose secrets an administrator could send elsewhere
   */
  async change(user: User, id: string, change: OrderChange, requireRight?: RequireRight): Promise<OrderedJob> {
    requireSource(change)
    const whole = this.#draft(user, id).id
    return await this.#changes.run(
      `${user.id} ${whole}`,
      async () => await this.#change(user, whole, change, requireRight)
    )
  }

  async #change(user: User, id: string, change: OrderChange, requireRight?: RequireRight): Promise<OrderedJob> {
    const order = this.#draft(user, id)
    requireOwn(user, order)
    const params = merged(order.params, change.params)
    if (change.params !== undefined) {
      await this.#context.catalog.checkParams(this.#userOf(order), { ...order, params })
      // It may have begun meanwhile. No second try: its user could have one follow the other without end.
      if (this.#draft(user, id) !== order)
        throw new NightshiftError('NS_E_JOB_STATE', `job ${id} was made anew while its parameters were checked`, {
          remedy: 'ask again'
        })
    }
    requireRight?.()
    const changed = { ...order, ...change, params, config: { ...order.config, ...change.config } }
    return await this.#withId(changed, async () => await this.#save(changed))
  }

  /** Starts the job, or a failed job again. A job that runs already goes on. */
  async run(user: User, id: string, config: Params = {}, requireRight?: RequireRight): Promise<OrderedJob> {
    const { order, job } = this.#list.get(user, id)
    if (job === undefined) return await this.#start({ ...order, config: { ...order.config, ...config } }, requireRight)
    return job.state === 'FAILED' ? await this.retry(user, id) : this.#list.get(user, id)
  }

  /**
   * Keeps the id of an order for its user meanwhile. Users choose ids, and a start can wait long for an image: it would
   * then get the upload or the results of another one with that id.
   */
  async #withId(order: Order, work: () => Promise<OrderedJob>): Promise<OrderedJob> {
    const { id, user } = order
    if ([this.#list.order(id), ...this.#busy].some(other => other?.id === id && other.user !== user))
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${id}`)
    this.#busy.add(order)
    return await work().finally(() => this.#busy.delete(order))
  }

  async #start(order: Order, requireRight?: RequireRight): Promise<OrderedJob> {
    return await this.#withId(order, async () => await this.#submit(order, requireRight))
  }

  async #submit(wanted: Order, requireRight?: RequireRight): Promise<OrderedJob> {
    const { jobs, uploads, places } = this.#context
    const order = this.#kept(wanted)
    this.#list.requireRoom(order)
    const { id, user, dataSource } = order
    if (dataSource !== undefined && kindOf(dataSource) === 'file' && (await uploads.size(id)) === 0)
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', 'the file of this job was not uploaded yet', {
        remedy: 'PUT it to dataSource.params.tempUrl, then run the job'
      })
    const request = await this.#requestOf(order)
    // a wrong place, name or secret is told now, not when the work is done and paid
    if (request.dataDestination !== undefined && kindOf(request.dataDestination) === 'url') throw notWritable()
    for (const location of [request.dataSource, request.dataDestination])
      if (location !== undefined) await places.open(order, location)
    this.#noteUpload(order)
    await jobs.submit(request, { id, user, requireRight })
    return await this.#noteStart(order)
  }

  /** Removes the uploaded file once the job has a copy on disk, which is sure when it has chunks. */
  #letUploadGo(id: string): void {
    const { jobs, uploads } = this.#context
    if (!this.#uploaded.has(id) || jobs.record(id)?.chunkCount === 0) return
    this.#uploaded.delete(id)
    // the next start removes it where this one cannot
    uploads.remove(id).catch(() => undefined)
  }

  #noteUpload({ id, dataSource }: Order): void {
    if (dataSource !== undefined && kindOf(dataSource) === 'file') this.#uploaded.add(id)
  }

  /**
   * Whose job it is. The job has their secrets, so it gets the blocks that they may use, also when an administrator
   * starts it.
   */
  #userOf({ user }: Order): User {
    return this.#context.people.user(user)
  }

  /** The job as the coordinator takes it, with the blocks that its user means. */
  async #requestOf(order: Order): Promise<Submission> {
    const { catalog, rights } = this.#context
    const user = this.#userOf(order)
    const request = submissionOf(order)
    const lacking = await rights.firstLacking(user, request.source)
    if (lacking !== undefined) throw inputNotUploaded(lacking.path)
    return {
      ...request,
      app: await catalog.resolve(user, request.app, 'app'),
      partitioner: await catalog.resolve(user, request.partitioner, 'partitioner'),
      assembler: await catalog.resolve(user, request.assembler, 'assembler')
    }
  }

  /** Runs what failed or is missing of a job, optionally with another app or another assembly. */
  async retry(
    user: User,
    id: string,
    { app, ...change }: AssemblyChange & { readonly app?: string } = {},
    requireRight?: RequireRight
  ): Promise<OrderedJob> {
    const { order } = this.#list.get(user, id)
    const { jobs, catalog } = this.#context
    this.#list.refuseCommandJob(order.id)
    if ((app ?? change.assembler ?? change.params) === undefined) await jobs.retry(order.id)
    else {
      this.#list.requireRoom({ ...order, params: merged(order.params, change.params) })
      const resolved = app === undefined ? undefined : await catalog.resolve(this.#userOf(order), app, 'app')
      await jobs.retry(order.id, resolved, requireRight, change)
      const { assembler } = jobs.submitted(order.id).spec.params
      const params = (change.assembler ?? change.params) === undefined ? order.params : { ...order.params, assembler }
      await this.#noteStart({ ...order, assembler: change.assembler ?? order.assembler, params })
    }
    return this.#list.get(user, id)
  }

  /** The job itself is on disk: when this is lost, or the disk is full, the next start notes it again. */
  async #noteStart(order: Order): Promise<OrderedJob> {
    const { spec } = this.#context.jobs.submitted(order.id)
    const started: Order = { ...order, isStarted: true, jobBytes: memoryOf(spec) }
    return await this.#save(started).catch(() => this.#list.put(started))
  }

  /** Removes a job that has ended, or forgets one that never started. */
  async remove(user: User, id: string): Promise<void> {
    const { order, job } = this.#list.get(user, id)
    if (job !== undefined) await this.#context.jobs.remove(order.id)
    await this.#forget(order.id)
  }

  /** Stops a job, or forgets one that never started. */
  async abort(user: User, id: string): Promise<void> {
    const { order, job } = this.#list.get(user, id)
    if (job === undefined) await this.#forget(order.id)
    else await this.#context.jobs.abort(order.id)
  }

  /** Whether the file of a job is still to be sent, or to be copied into the job. */
  wantsUpload(id: string): boolean {
    const { jobs } = this.#context
    if (jobs.has(id)) return jobs.submitted(id).spec.source.length === 0
    const order = this.#list.order(id)
    return order !== undefined && order.isStarted !== true
  }

  /** An order as it may stay on disk and in memory. Its files are many, and have no fields that its user chose. */
  #kept({ files, ...order }: Order): Order {
    return { ...compacted(this.#context.places.sealedIn(order.user, order)), ...(files === undefined ? {} : { files }) }
  }

  async #save(wanted: Order): Promise<OrderedJob> {
    const order = this.#kept(wanted)
    if (order.isStarted !== true) this.#list.requireRoom(order)
    await this.#context.store.batch([ORDERS.put(order.id, order)])
    if (order.isStarted === true || !this.#context.jobs.has(order.id)) return this.#list.put(order)
    // it has begun meanwhile, as it was before
    await this.#noteStart(this.#list.order(order.id) ?? order)
    throw hasBegun(order)
  }

  /** Forgets an order whose job never started, or was removed. */
  async #forget(id: string): Promise<void> {
    await this.#context.store.batch([ORDERS.delete(id)])
    this.#list.remove(id)
    await this.#context.uploads.remove(id)
  }

  #draft(user: User, id: string): Order {
    const { order, job } = this.#list.get(user, id)
    if (job === undefined) return order
    throw hasBegun(order)
  }
}

/** Administrators see the jobs of others, too. */
function requireOwn(user: User, order: Order): void {
  if (order.user === user.id) return
  throw new NightshiftError('NS_E_FORBIDDEN', `only ${order.user} may change job ${order.id}`, {
    remedy: 'make a job of your own'
  })
}

const hasBegun = ({ id }: Order): NightshiftError =>
  new NightshiftError('NS_E_JOB_STATE', `job ${id} runs already, and cannot be changed any more`, {
    remedy: 'make a new job'
  })
