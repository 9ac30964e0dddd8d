import { createHmac } from 'node:crypto'
import type { JobAccess } from '../coordinator/access/jobs.ts'
import { inputNotUploaded, type AuthorizationCheck, type UnsentBlocks } from '../coordinator/io/submit.ts'
import { Limiter } from '../util/limits/limiter.ts'
import { kindOf } from '../model/address.ts'
import { NightshiftError } from '../model/errors.ts'
import type { AssemblyChange, JobSettings, JobUpdate, Submission } from '../model/job.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import { newJobId } from '../model/task.ts'
import { DEFAULT_ENGINE, fieldsOfTemplate, withApiDefaults } from '../data/blocks/request-defaults.ts'
import { notWritable } from '../data/sources/http.ts'
import { compacted, memoryOf } from '../util/json-memory.ts'
import type { JobPlan } from '../coordinator/reports/plan.ts'
import type { UserRegistry } from './users.ts'
import type { User } from './records.ts'
import type { Catalog } from './catalog.ts'
import type { ContentRights } from './content-rights.ts'
import type { JobList } from './job-list.ts'
import {
  mergeOrderParams,
  type Order,
  type OrderChange,
  type OrderedJob,
  type Params,
  submissionOf,
  requireSource
} from './stored-order.ts'
import type { ServiceKey } from './service-key.ts'
import type { LocationResolver } from './location-resolver.ts'
import { resolvePredecessor } from './predecessors.ts'
import { ORDERS } from './tables.ts'
import type { Templates } from './templates.ts'
import type { Uploads } from './uploads.ts'
import { pick } from '../util/pick.ts'
import { CHANGEABLE_SETTINGS } from '../model/job-settings.ts'
import type { OpenRequest } from './reopening.ts'
import { reusedJobId, withReusedJob } from './reuse.ts'
import { COMPARISON_SETTINGS } from '../model/job-comparison.ts'
import type { AbortAfter } from '../model/job.ts'
import type { BlockKind } from '../model/block.ts'

/** Stands for a block that the client has yet to upload. */
const UNSENT = 'unsent'

interface OrderContext {
  readonly store: Store
  readonly key: ServiceKey
  readonly people: Pick<UserRegistry, 'user'>
  readonly jobs: JobAccess
  readonly list: JobList
  readonly templates: Templates
  readonly catalog: Catalog
  readonly rights: ContentRights
  readonly uploads: Uploads
  readonly places: LocationResolver
  readonly clock: Clock
  readonly random: Random
}

/** User operations on drafts and jobs. */
export class Orders {
  readonly #context: OrderContext
  readonly #list: JobList
  /** started jobs whose upload has not been copied yet */
  readonly #uploaded = new Set<string>()
  /** orders that are being stored or started */
  readonly #busy = new Set<Order>()
  /** serializes changes per user and id, to prevent lost updates */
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
        if (order.isStarted !== true) await orders.#markStarted(order)
        orders.#noteUpload(order)
      } else if (order.isStarted === true) await orders.#forget(order.id)
    }
    context.jobs.onChange(id => orders.#releaseUpload(id))
    await context.uploads.keepOnly(id => orders.wantsUpload(id))
    return orders
  }

  /**
   * Creates a job, idempotently: an existing draft with this id is updated, and a started job is returned as is.
   * @param options.startsNow starts it immediately; nothing is stored if that fails
   * @throws NS_E_TEMPLATE_INVALID, or NS_E_CONFIG if no app is given
   */
  async create(
    user: User,
    wanted: OrderChange,
    options: { readonly id?: string; readonly startsNow?: boolean; readonly requireRight?: AuthorizationCheck } = {}
  ): Promise<OrderedJob> {
    const { id = newJobId(this.#context.random), startsNow = false, requireRight } = options
    if (this.#list.order(id) !== undefined || this.#list.hasStarted(id)) {
      const existing = this.#list.get(user, id)
      requireOwn(user, existing.order)
      if (existing.job !== undefined) return existing
      const changed = await this.change(user, id, wanted, requireRight)
      return startsNow ? await this.run(user, id, {}, requireRight) : changed
    }
    if (!startsNow && this.#list.drafts().filter(order => order.user === user.id).length >= LIMITS.draftJobs)
      throw new NightshiftError('NS_E_TOO_LARGE', `${LIMITS.draftJobs} jobs wait to be run, and more are not allowed`, {
        remedy: 'run some of them, or delete them'
      })
    const order = await this.#orderOf(user, wanted, id)
    if (startsNow) return await this.#start(order, requireRight)
    return await this.#withReservedId(order, async () => await this.#save(order))
  }

  /** Hashes of the blocks referenced by drafts and templates. */
  async referencedBlocks(): Promise<ReadonlySet<string>> {
    const names = [...this.#list.drafts(), ...(await this.#context.templates.all())].flatMap(
      ({ app, partitioner, assembler }) => [app, partitioner, assembler]
    )
    return new Set(names.flatMap(name => (name.startsWith('sha256:') ? name.slice(7) : [])))
  }

  /** Estimates a job's cost and duration without storing or starting it. */
  async plan(user: User, wanted: OrderChange, chunks: number | undefined, signal: AbortSignal): Promise<JobPlan> {
    return await this.#plan(await this.#orderOf(user, wanted, newJobId(this.#context.random)), chunks, signal)
  }

  /**
   * Refuses a request as `create` would, before its client has uploaded the input and the blocks in `unsent`.
   * @param options.startsNow also checks the funds, unless the job with this id has started
   */
  async check(
    user: User,
    wanted: OrderChange,
    { unsent, id, startsNow }: { readonly unsent: UnsentBlocks; readonly id: string; readonly startsNow: boolean }
  ): Promise<void> {
    const names = Object.fromEntries(Object.keys(unsent).map(kind => [kind, UNSENT]))
    const filled = await this.#orderOf(user, { ...wanted, ...names }, newJobId(this.#context.random))
    const order = this.#toStored({ ...filled, files: [] })
    const request = await this.#requestOf(order, unsent)
    await this.#checkPlaces(order, request)
    await this.#context.jobs.check(request, { user: user.id, unsent }, startsNow && !this.#list.hasStarted(id))
  }

  /** What a job would run, with its template applied and its blocks pinned. */
  async resolve(user: User, wanted: OrderChange): Promise<OpenRequest> {
    const order = await this.#orderOf(user, wanted, newJobId(this.#context.random))
    return { order, submission: await this.#requestOf(order) }
  }

  /** Estimates a draft's cost and duration. */
  async planOf(user: User, id: string, signal: AbortSignal): Promise<JobPlan> {
    return await this.#plan(this.#draft(user, id), undefined, signal)
  }

  async #plan(order: Order, chunks: number | undefined, signal: AbortSignal): Promise<JobPlan> {
    return await this.#context.jobs.plan(await this.#requestOf(order), { user: order.user }, chunks, signal)
  }

  /** Derives a job id from an idempotency key. The HMAC stops others from predicting and squatting on it. */
  idFor(user: User, key: string): string {
    const digest = createHmac('sha256', this.#context.key.for('jobs')).update(`${user.id}\n${key}`).digest()
    return newJobId({ bytes: count => digest.subarray(0, count) })
  }

  async #orderOf(user: User, given: OrderChange, id: string): Promise<Order> {
    const { clock, templates, jobs } = this.#context
    const wanted = withReusedJob(jobs, this.#list, user, given)
    const { templateId = '' } = wanted
    const template = templateId === '' ? undefined : await templates.get(user.id, templateId)
    const blank = {
      name: wanted.app ?? '',
      description: '',
      app: '',
      partitioner: DEFAULT_ENGINE,
      assembler: DEFAULT_ENGINE
    }
    const request = withApiDefaults(wanted, fieldsOfTemplate(template))
    const order: Order = { ...blank, ...request, templateId, id, user: user.id, createdAt: clock.now() }
    requireSource(order)
    if (order.app !== '') return order
    throw new NightshiftError('NS_E_CONFIG', 'the job names neither a template nor an app', {
      remedy: 'set templateId, or app'
    })
  }

  /**
   * Changes a draft. Parameters are replaced per block.
   * @throws NS_E_FORBIDDEN for another user's draft, through which an administrator could exfiltrate their secrets
   */
  async change(user: User, id: string, change: OrderChange, requireRight?: AuthorizationCheck): Promise<OrderedJob> {
    requireSource(change)
    const fullId = this.#draft(user, id).id
    return await this.#changes.run(
      `${user.id} ${fullId}`,
      async () => await this.#change(user, fullId, change, requireRight)
    )
  }

  async #change(user: User, id: string, change: OrderChange, requireRight?: AuthorizationCheck): Promise<OrderedJob> {
    const order = this.#draft(user, id)
    requireOwn(user, order)
    const params = mergeOrderParams(order.params, change.params)
    if (change.params !== undefined) {
      await this.#context.catalog.checkParams(this.#userOf(order), { ...order, params })
      // The draft may have started or been replaced meanwhile. No retry: the user could make it loop forever.
      if (this.#draft(user, id) !== order)
        throw new NightshiftError('NS_E_JOB_STATE', `job ${id} was replaced while its parameters were checked`, {
          remedy: 'retry the request'
        })
    }
    requireRight?.()
    const changed = { ...order, ...change, params, config: { ...order.config, ...change.config } }
    return await this.#withReservedId(changed, async () => await this.#save(changed))
  }

  /** Starts a draft or retries a failed job. Does nothing for a running job. */
  async run(user: User, id: string, config: Params = {}, requireRight?: AuthorizationCheck): Promise<OrderedJob> {
    const { order, job } = this.#list.get(user, id)
    if (job === undefined) return await this.#start({ ...order, config: { ...order.config, ...config } }, requireRight)
    return job.state === 'FAILED' ? await this.retry(user, id) : this.#list.get(user, id)
  }

  /**
   * Reserves the order's id for its user during `work`. Clients choose ids and a start can wait long for an image, so
   * it could otherwise pick up the upload or results of another user's job with that id.
   */
  async #withReservedId(order: Order, work: () => Promise<OrderedJob>): Promise<OrderedJob> {
    const { id, user } = order
    if ([this.#list.order(id), ...this.#busy].some(other => other?.id === id && other.user !== user))
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${id}`)
    this.#busy.add(order)
    return await work().finally(() => this.#busy.delete(order))
  }

  async #start(order: Order, requireRight?: AuthorizationCheck): Promise<OrderedJob> {
    return await this.#withReservedId(order, async () => await this.#submit(order, requireRight))
  }

  async #submit(wanted: Order, requireRight?: AuthorizationCheck): Promise<OrderedJob> {
    const { jobs, uploads } = this.#context
    const order = this.#toStored(wanted)
    this.#list.checkQuota(order)
    const { id, user, dataSource } = order
    if (dataSource !== undefined && kindOf(dataSource) === 'file' && (await uploads.size(id)) === 0)
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', 'the file of this job was not uploaded yet', {
        remedy: 'PUT it to dataSource.params.tempUrl, then run the job'
      })
    const request = await this.#requestOf(order)
    await this.#checkPlaces(order, request)
    this.#noteUpload(order)
    await jobs.submit(request, { id, user, requireRight })
    return await this.#markStarted(order)
  }

  /** Rejects a bad location or secret before the work is done and paid for. */
  async #checkPlaces(order: Order, { dataSource, dataDestination }: Submission): Promise<void> {
    if (dataDestination !== undefined && kindOf(dataDestination) === 'url') throw notWritable()
    for (const location of [dataSource, dataDestination])
      if (location !== undefined) await this.#context.places.open(order, location)
  }

  /** Removes the upload once the job has chunks, which guarantees that it has its own copy. */
  #releaseUpload(id: string): void {
    const { jobs, uploads } = this.#context
    if (!this.#uploaded.has(id) || jobs.record(id)?.chunkCount === 0) return
    this.#uploaded.delete(id)
    // Retried at the next startup.
    uploads.remove(id).catch(() => undefined)
  }

  #noteUpload({ id, dataSource }: Order): void {
    if (dataSource !== undefined && kindOf(dataSource) === 'file') this.#uploaded.add(id)
  }

  /** The job runs with this user's secrets, so blocks resolve for them even if an administrator starts it. */
  #userOf({ user }: Order): User {
    return this.#context.people.user(user)
  }

  /** Builds the submission, with block names resolved for the order's user. */
  async #requestOf(order: Order, unsent: UnsentBlocks = {}): Promise<Submission> {
    const { catalog, rights } = this.#context
    const user = this.#userOf(order)
    const request = submissionOf(order)
    const lacking = await rights.firstInaccessible(user, request.source)
    if (lacking !== undefined) throw inputNotUploaded(lacking.path)
    const resolve = async (kind: BlockKind): Promise<string> =>
      kind in unsent ? request[kind] : await catalog.resolve(user, request[kind], kind)
    return {
      ...request,
      ...this.#predecessorsOf(user, order, request),
      ...(order.reuse === undefined ? {} : { resultsFrom: reusedJobId(this.#list, user, order.reuse) }),
      app: await resolve('app'),
      partitioner: await resolve('partitioner'),
      assembler: await resolve('assembler')
    }
  }

  /** A job also follows the one that it takes its input from. */
  #predecessorsOf(user: User, order: Order, request: Submission): Pick<Submission, 'after' | 'inputFrom'> {
    const after = new Set(order.after?.map(name => resolvePredecessor(this.#list, user, name)))
    if (order.inputFrom === undefined) return after.size === 0 ? {} : { after: [...after] }
    if (request.source.length > 0 || request.dataSource !== undefined)
      throw new NightshiftError('NS_E_CONFIG', 'the job has inputFrom and another input', {
        remedy: 'leave out files and dataSource, or use "after" to only wait for that job'
      })
    const inputFrom = resolvePredecessor(this.#list, user, order.inputFrom)
    return { after: [...after.add(inputFrom)], inputFrom }
  }

  /** Runs what failed or is missing of a job, optionally with another app or another assembly. */
  async retry(
    user: User,
    id: string,
    { app, assets, shareAssets, ...change }: AssemblyChange & JobUpdate = {},
    requireRight?: AuthorizationCheck
  ): Promise<OrderedJob> {
    const { order, job } = this.#list.get(user, id)
    const { jobs, catalog } = this.#context
    this.#list.refuseCommandJob(order.id)
    const isChanged = CHANGEABLE_SETTINGS.some(name => change[name] !== undefined)
    if (isChanged || assets !== undefined || job?.state === 'CANCELLED') requireOwn(user, order)
    if ((app ?? assets ?? change.assembler ?? change.params) === undefined)
      await jobs.retry(order.id, undefined, requireRight, change, user.id)
    else {
      this.#list.checkQuota({ ...order, params: mergeOrderParams(order.params, change.params) })
      const resolved = app === undefined ? undefined : await catalog.resolve(this.#userOf(order), app, 'app')
      await jobs.retry(order.id, { app: resolved, assets, shareAssets }, requireRight, change, user.id)
      const { assembler } = jobs.submitted(order.id).spec.params
      const params = (change.assembler ?? change.params) === undefined ? order.params : { ...order.params, assembler }
      await this.#markStarted({ ...order, assembler: change.assembler ?? order.assembler, params })
    }
    return isChanged ? await this.#noteSettings(user, order.id, change) : this.#list.get(user, id)
  }

  /** Changes the settings of an unfinished job or a draft. */
  async update(
    user: User,
    id: string,
    { app, assets, shareAssets, ...settings }: JobUpdate,
    requireRight?: AuthorizationCheck
  ): Promise<OrderedJob> {
    const { order, job } = this.#list.get(user, id)
    requireOwn(user, order)
    if (job === undefined) {
      const changed = { ...(app && { app }), ...(assets && { assets: { ...order.assets, ...assets } }) }
      return await this.change(
        user,
        id,
        { config: settings, ...changed, ...(shareAssets && { shareAssets }) },
        requireRight
      )
    }
    if (job.isCommandJob === true)
      throw new NightshiftError(
        'NS_E_JOB_STATE',
        `the settings of job ${order.id} belong to the program that runs it`,
        { remedy: 'stop that, and run it again with the new options and --resume, which skips the finished commands' }
      )
    const { jobs, catalog } = this.#context
    if ((app ?? assets) !== undefined) {
      this.#list.checkQuota(order)
      const resolved = app === undefined ? undefined : await catalog.resolve(user, app, 'app')
      await jobs.updateApp(order.id, { app: resolved, assets, shareAssets }, requireRight)
    }
    await jobs.update(order.id, settings, requireRight)
    return await this.#noteSettings(user, order.id, settings)
  }

  /** The API shows a job's `config` from its order. */
  async #noteSettings(user: User, id: string, settings: JobSettings): Promise<OrderedJob> {
    const { order } = this.#list.get(user, id)
    const { config: inForce } = this.#context.jobs.submitted(order.id).spec
    const { tolerance: _, ...before } = order.config
    const changed = { ...pick(settings, CHANGEABLE_SETTINGS), ...pick(inForce, [...COMPARISON_SETTINGS, 'distrust']) }
    return await this.#markStarted({ ...order, config: { ...before, ...changed } })
  }

  async setPaused(user: User, id: string, isPaused: boolean): Promise<OrderedJob> {
    const { order, job } = this.#list.get(user, id)
    if (job === undefined)
      throw new NightshiftError('NS_E_JOB_STATE', `job ${order.id} is a draft`, { remedy: 'run it first' })
    requireOwn(user, order)
    await this.#list.sourceOf(order.id).setPaused(order.id, isPaused, user.id)
    return this.#list.get(user, order.id)
  }

  /** Best effort: the job itself is durable, and the next startup repeats a lost or failed write. */
  async #markStarted(order: Order): Promise<OrderedJob> {
    const { spec } = this.#context.jobs.submitted(order.id)
    const started: Order = { ...order, isStarted: true, jobBytes: memoryOf(spec) }
    return await this.#save(started).catch(() => this.#list.put(started))
  }

  /** Removes a job that has ended, or forgets one that never started. */
  async remove(user: User, id: string): Promise<void> {
    const { order, job } = this.#list.get(user, id)
    if (job !== undefined) await this.#list.sourceOf(order.id).remove(order.id)
    await this.#forget(order.id)
  }

  /** Stops a job, or forgets one that never started. */
  async abort(user: User, id: string, after?: AbortAfter): Promise<void> {
    const { order, job } = this.#list.get(user, id)
    if (job === undefined) await this.#forget(order.id)
    else await this.#list.sourceOf(order.id).abort(order.id, user.id, after)
  }

  /** Whether the job's input file has yet to be uploaded or copied into the job. */
  wantsUpload(id: string): boolean {
    const { jobs } = this.#context
    if (jobs.has(id)) return jobs.submitted(id).spec.source.length === 0
    const order = this.#list.order(id)
    return order !== undefined && order.isStarted !== true
  }

  /** Seals and compacts an order for storage. Skips the file list, which is long and has no user-defined fields. */
  #toStored({ files, ...order }: Order): Order {
    return { ...compacted(this.#context.places.sealedIn(order.user, order)), ...(files === undefined ? {} : { files }) }
  }

  async #save(wanted: Order): Promise<OrderedJob> {
    const order = this.#toStored(wanted)
    if (order.isStarted !== true) this.#list.checkQuota(order)
    await this.#context.store.batch([ORDERS.put(order.id, order)])
    if (order.isStarted === true || !this.#context.jobs.has(order.id)) return this.#list.put(order)
    // The job started meanwhile, without this change.
    await this.#markStarted(this.#list.order(order.id) ?? order)
    throw alreadyStarted(order)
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
    throw alreadyStarted(order)
  }
}

/** Administrators can see other users' jobs but not change them. */
export function requireOwn(user: User, order: Order): void {
  if (order.user === user.id) return
  throw new NightshiftError('NS_E_FORBIDDEN', `only ${order.user} may change job ${order.id}`, {
    remedy: 'create a job of your own'
  })
}

const alreadyStarted = ({ id }: Order): NightshiftError =>
  new NightshiftError('NS_E_JOB_STATE', `job ${id} runs already, and cannot be changed any more`, {
    remedy: `POST /v1/computing/jobs/${id}/update changes its limits; for anything else, create a new job`
  })
