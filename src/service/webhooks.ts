import { createHmac } from 'node:crypto'
import { fetch } from 'undici'
import type { JobAccess } from '../coordinator/access/jobs.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { JobView } from '../model/job-view.ts'
import { LIMITS } from '../model/limits.ts'
import { calendarOf, type Clock, type Random, type Store, type Write } from '../model/services.ts'
import type { JobState } from '../model/states.ts'
import type { Connections } from '../network/network-guard.ts'
import { deadline } from '../util/deadline.ts'
import { retryAfterMs } from '../util/http/retry-after.ts'
import type { Logger } from '../util/logger.ts'
import { backoff } from '../util/backoff.ts'
import type { ServiceKey } from './service-key.ts'
import { DELIVERIES, NOTIFIED_PROBLEMS, NOTIFIED_STATES, WEBHOOKS } from './tables.ts'
import type { WebhookEvent, Webhook, StoredWebhook, Delivery } from './records.ts'
import type { JobList } from './job-list.ts'
import type { Finding } from '../model/findings.ts'

/** Queue limits per webhook. Size is limited too, since a user can make a job's error long. */
const MAX_WAITING = 1000
const MAX_WAITING_CHARS = 2 * 1024 * 1024
const RESPONSE_TIMEOUT_MS = 15_000
/** A delivery is dropped after failing for this long. */
const MAX_DELIVERY_AGE_MS = 3 * 86_400_000
const RETRY = { firstMs: 5_000, maxMs: 6 * 3_600_000 }
const STATE_EVENTS: Partial<Record<JobState, WebhookEvent>> = {
  STALLED: 'job.stalled',
  COMPLETED: 'job.completed',
  FAILED: 'job.failed',
  CANCELLED: 'job.aborted'
}

interface WebhooksContext {
  readonly store: Store
  readonly key: ServiceKey
  readonly clock: Clock
  readonly random: Random
  readonly jobs: JobAccess
  readonly list: JobList
  /** default: nobody is */
  readonly isAdmin?: (userId: string) => boolean
  readonly connections: Connections
  readonly log: Logger
}

/**
 * Delivers events of jobs and problems, signed according to the Standard Webhooks specification. Each is persisted
 * before it is sent, and retried until the receiver responds with 2xx.
 */
export class Webhooks {
  readonly #context: WebhooksContext
  readonly #hooks = new Map<string, StoredWebhook>()
  readonly #waiting = new Map<string, Delivery>()
  readonly #lastEvents = new Map<string, string>()
  readonly #ended = new AbortController()
  /** in-flight deliveries, by user */
  readonly #inFlight = new Map<string, number>()
  readonly #sending = new Map<string, Promise<void>>()
  #seq = 0
  #timer: NodeJS.Timeout | undefined
  #watching: Promise<void> = Promise.resolve()
  #notingProblems: Promise<void> | undefined

  private constructor(context: WebhooksContext) {
    this.#context = context
  }

  static async open(context: WebhooksContext): Promise<Webhooks> {
    const webhooks = new Webhooks(context)
    const { store, list } = context
    for await (const hook of WEBHOOKS.values(store)) webhooks.#hooks.set(hook.id, hook)
    for await (const delivery of DELIVERIES.values(store)) {
      webhooks.#waiting.set(delivery.id, delivery)
      webhooks.#seq = Math.max(webhooks.#seq, delivery.seq)
    }
    const gone: string[] = []
    for await (const [id, event] of NOTIFIED_STATES.entries(store)) {
      if (list.hasStarted(id)) webhooks.#lastEvents.set(id, event)
      else gone.push(id)
    }
    if (gone.length > 0) await store.batch(gone.map(id => NOTIFIED_STATES.delete(id)))
    webhooks.#watching = webhooks
      .#watch()
      .catch((err: unknown) =>
        context.log.error({ err }, 'webhook notifications stopped until the coordinator restarts')
      )
    webhooks.#sendDue()
    return webhooks
  }

  async close(): Promise<void> {
    this.#ended.abort()
    clearTimeout(this.#timer)
    await Promise.allSettled([this.#watching, this.#notingProblems, ...this.#sending.values()])
  }

  list(userId: string): readonly Webhook[] {
    return [...this.#hooks.values()].filter(hook => hook.userId === userId).map(withoutSecret)
  }

  /** Adds a webhook. Its signing secret is shown only here. */
  async add(
    userId: string,
    url: string,
    events: readonly WebhookEvent[]
  ): Promise<{ readonly webhook: Webhook; readonly secret: string }> {
    const { random, clock, key } = this.#context
    if (!/^https?:\/\//i.test(url) || !URL.canParse(url) || new URL(url).username !== '')
      throw new NightshiftError('NS_E_USAGE', 'invalid webhook URL', {
        remedy: 'write https://HOST/PATH, without a user name or password'
      })
    if (events.some(isOfProblems) && this.#context.isAdmin?.(userId) !== true)
      throw new NightshiftError('NS_E_FORBIDDEN', "only administrators are told of the coordinator's problems", {
        remedy: 'name only the events of jobs'
      })
    if (this.list(userId).length >= LIMITS.webhooks)
      throw new NightshiftError('NS_E_TOO_LARGE', `there are ${LIMITS.webhooks} webhooks, and more are not allowed`)
    const id = `wh_${Buffer.from(random.bytes(12)).toString('hex')}`
    const secret = `whsec_${Buffer.from(random.bytes(32)).toString('base64')}`
    const hook: StoredWebhook = { id, userId, url, events, createdAt: clock.now(), sealed: key.seal(secret, id) }
    await this.#save(hook)
    return { webhook: withoutSecret(hook), secret }
  }

  /** Removes a webhook and its pending deliveries. */
  async remove(userId: string, id: string): Promise<void> {
    this.#find(userId, id)
    const left = this.#waitingFor(id)
    // Update memory first, so that an in-flight delivery cannot resurrect it.
    this.#hooks.delete(id)
    for (const delivery of left) this.#waiting.delete(delivery.id)
    await this.#context.store.batch([
      WEBHOOKS.delete(id),
      NOTIFIED_PROBLEMS.delete(id),
      ...left.map(({ seq }) => DELIVERIES.delete([id, seq]))
    ])
  }

  /**
   * Sends a test event immediately.
   * @throws NS_E_OUTPUT_UNWRITABLE if delivery fails
   */
  async test(userId: string, id: string): Promise<void> {
    const hook = this.#find(userId, id)
    const body = JSON.stringify({ type: 'test', timestamp: this.#timestamp(), data: {} })
    const { error } = await this.#post(hook, this.#deliveryOf(hook, body))
    await this.#recordOutcome(hook, error)
    if (error !== undefined)
      throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${hook.url} could not be notified: ${error}`, {
        remedy: 'check the address, and that its server answers 2xx'
      })
  }

  #find(userId: string, id: string): StoredWebhook {
    const hook = this.#hooks.get(id)
    if (hook?.userId === userId) return hook
    throw new NightshiftError('NS_E_USAGE', `there is no webhook ${id}`, {
      remedy: '"nightshift webhook list" shows yours'
    })
  }

  /** Catches up on changes missed across a restart, then follows job changes. */
  async #watch(): Promise<void> {
    const { jobs } = this.#context
    const { signal } = this.#ended
    const note = async (id: string): Promise<void> =>
      await this.#noteChange(id).catch((err: unknown) => {
        // The disk may be full; other jobs' events may still fit.
        if (!signal.aborted) this.#context.log.error({ err, job: id }, 'failed to queue webhook deliveries')
      })
    for (const id of this.#context.list.startedIds()) await note(id)
    for await (const id of jobs.changedJobs(signal)) await note(id)
  }

  async #noteChange(id: string): Promise<void> {
    const { list } = this.#context
    const summary = list.sourceOf(id).summary(id)
    // Otherwise the map would grow without bound.
    if (summary === undefined) this.#lastEvents.delete(id)
    if (this.#hooks.size === 0 || summary === undefined) return
    const { user, createdAt, state, reason } = summary
    // A job that waits for its turn has no news, unless an earlier one has failed.
    if (reason?.code === 'PREDECESSOR_PENDING') return
    const event = STATE_EVENTS[reason?.code === 'PREDECESSOR_FAILED' ? 'STALLED' : state] ?? 'job.running'
    const lastEvent = this.#lastEvents.get(id)
    const hooks = [...this.#hooks.values()].filter(hook => hook.userId === user)
    if (event === lastEvent || hooks.length === 0) return
    const job = list.sourceOf(id).get(id)
    const body = JSON.stringify({ type: event, timestamp: this.#timestamp(), data: dataOf(job) })
    const deliveries = hooks
      // Skip jobs that ended before the webhook was created.
      .filter(
        hook => hook.events.includes(event) && (lastEvent !== undefined || (job.endedAt ?? createdAt) >= hook.createdAt)
      )
      .filter(hook => hasCapacity(this.#waitingFor(hook.id)))
      .map(hook => this.#deliveryOf(hook, body))
    await this.#enqueue(deliveries, NOTIFIED_STATES.put(id, event))
    this.#lastEvents.set(id, event)
  }

  /** Tells webhooks of the problems that have begun or ended. What cannot be stored now is told at a later call. */
  noteProblems(problems: readonly Finding[]): void {
    const { isAdmin, log } = this.#context
    if (this.#ended.signal.aborted) return
    const hooks = [...this.#hooks.values()].filter(
      ({ events, userId }) => events.some(isOfProblems) && isAdmin?.(userId)
    )
    this.#notingProblems ??= Promise.all(hooks.map(async hook => await this.#tellProblems(hook, problems)))
      .catch((err: unknown) => log.error({ err }, 'failed to queue webhook deliveries'))
      .then(() => (this.#notingProblems = undefined))
  }

  async #tellProblems(hook: StoredWebhook, problems: readonly Finding[]): Promise<void> {
    const told = (await NOTIFIED_PROBLEMS.get(this.#context.store, hook.id)) ?? []
    const current = new Map(problems.map(problem => [problem.code, problem]))
    const news = [
      ...[...current.values()].filter(({ code }) => !told.includes(code)).map(data => ['problem.began', data] as const),
      ...told.filter(code => !current.has(code)).map(code => ['problem.ended', { code }] as const)
    ]
    if (news.length === 0 || !hasCapacity(this.#waitingFor(hook.id))) return
    const deliveries = news
      .filter(([type]) => hook.events.includes(type))
      .map(([type, data]) => this.#deliveryOf(hook, JSON.stringify({ type, timestamp: this.#timestamp(), data })))
    await this.#enqueue(deliveries, NOTIFIED_PROBLEMS.put(hook.id, [...current.keys()]))
  }

  /** @param told records what the deliveries tell, in the same batch */
  async #enqueue(deliveries: readonly Delivery[], told: Write): Promise<void> {
    await this.#context.store.batch([told, ...deliveries.map(it => DELIVERIES.put([it.webhookId, it.seq], it))])
    for (const delivery of deliveries) this.#waiting.set(delivery.id, delivery)
    if (deliveries.length > 0) this.#sendDue()
  }

  /** Sends due deliveries and sets a timer for the next. */
  #sendDue(): void {
    clearTimeout(this.#timer)
    if (this.#ended.signal.aborted) return
    const now = this.#context.clock.now()
    let next = Infinity
    for (const delivery of this.#waiting.values()) {
      if (this.#sending.has(delivery.id)) continue
      // a delivery from the future was made before the clock was set back
      if (delivery.nextAt > now && delivery.madeAt <= now) next = Math.min(next, delivery.nextAt)
      else this.#trySend(delivery)
    }
    if (next < Infinity) this.#timer = setTimeout(() => this.#sendDue(), next - now).unref()
  }

  /** Skips rather than queues when the user is at the limit: a queue entry would outlive its webhook and quotas. */
  #trySend(delivery: Delivery): void {
    const userId = this.#hooks.get(delivery.webhookId)?.userId ?? ''
    const count = (): number => this.#inFlight.get(userId) ?? 0
    if (count() >= LIMITS.concurrentDeliveries) return
    this.#inFlight.set(userId, count() + 1)
    const sending = this.#deliver(delivery)
      .catch((err: unknown) =>
        this.#context.log.error({ err, webhook: delivery.webhookId }, 'failed to store a webhook delivery')
      )
      .finally(() => {
        this.#inFlight.set(userId, count() - 1)
        this.#sending.delete(delivery.id)
        this.#sendDue()
      })
    this.#sending.set(delivery.id, sending)
  }

  async #deliver(delivery: Delivery): Promise<void> {
    const { store, clock } = this.#context
    const hook = this.#hooks.get(delivery.webhookId)
    const { error, waitMs = 0 } = hook === undefined ? {} : await this.#post(hook, delivery)
    // At shutdown, leave the stored delivery unchanged.
    if (error !== undefined && this.#ended.signal.aborted) return
    const now = clock.now()
    const place = [delivery.webhookId, delivery.seq] as const
    // A delivery created during its webhook's removal would otherwise retry in a busy loop.
    const isRemoved = !this.#hooks.has(delivery.webhookId)
    if (error === undefined || isRemoved || calendarOf(clock).ageOf(delivery.madeAt) > MAX_DELIVERY_AGE_MS) {
      await store.batch([DELIVERIES.delete(place)])
      this.#waiting.delete(delivery.id)
    } else {
      const failures = delivery.failures + 1
      const delay = Math.max(Math.min(waitMs, MAX_DELIVERY_AGE_MS), backoff(RETRY, failures, Math.random()))
      const later = { ...delivery, failures, madeAt: Math.min(delivery.madeAt, now), nextAt: now + delay }
      // Update memory first, so that it backs off behind untried deliveries even if the disk is full.
      this.#waiting.delete(later.id)
      this.#waiting.set(later.id, later)
      await store.batch([DELIVERIES.put(place, later)])
    }
    if (hook !== undefined) await this.#recordOutcome(hook, error)
  }

  /** On failure, returns the error and the server's Retry-After delay. */
  async #post(hook: StoredWebhook, { id, body }: Delivery): Promise<{ error?: string; waitMs?: number }> {
    const { key, connections, clock } = this.#context
    try {
      const secret = Buffer.from(key.open(hook.sealed, hook.id).slice('whsec_'.length), 'base64')
      const seconds = Math.floor(clock.now() / 1000)
      const signature = createHmac('sha256', secret).update(`${id}.${seconds}.${body}`).digest('base64')
      const response = await fetch(hook.url, {
        method: 'POST',
        body,
        dispatcher: connections.dispatcher,
        redirect: 'manual',
        signal: deadline(RESPONSE_TIMEOUT_MS, this.#ended.signal),
        headers: {
          'content-type': 'application/json',
          'webhook-id': id,
          'webhook-timestamp': String(seconds),
          'webhook-signature': `v1,${signature}`
        }
      })
      await response.body?.cancel()
      if (response.ok) return {}
      return { error: `its server answered ${response.status}`, waitMs: retryAfterMs(response.headers) }
    } catch (error) {
      return { error: errorMessage((error as Error).cause ?? error) }
    }
  }

  async #recordOutcome(hook: StoredWebhook, lastError: string | undefined): Promise<void> {
    if (hook.lastError === lastError || !this.#hooks.has(hook.id)) return
    const { lastError: _, ...rest } = hook
    await this.#save({ ...rest, ...(lastError === undefined ? {} : { lastError }) })
  }

  async #save(hook: StoredWebhook): Promise<void> {
    this.#hooks.set(hook.id, hook)
    await this.#context.store.batch([WEBHOOKS.put(hook.id, hook)])
  }

  #deliveryOf({ id: webhookId }: Webhook, body: string): Delivery {
    const { random, clock } = this.#context
    const now = clock.now()
    const id = `msg_${Buffer.from(random.bytes(12)).toString('hex')}`
    return { id, webhookId, seq: ++this.#seq, body, madeAt: now, failures: 0, nextAt: now }
  }

  #waitingFor(webhookId: string): readonly Delivery[] {
    return [...this.#waiting.values()].filter(delivery => delivery.webhookId === webhookId)
  }

  #timestamp(): string {
    return new Date(this.#context.clock.now()).toISOString()
  }
}

const isOfProblems = (event: WebhookEvent): boolean => event.startsWith('problem.')

const hasCapacity = (waiting: readonly Delivery[]): boolean =>
  waiting.length < MAX_WAITING && waiting.reduce((chars, { body }) => chars + body.length, 0) < MAX_WAITING_CHARS

const dataOf = ({ id, name, state, app, chunks, cost, createdAt, endedAt, reason, error }: JobView): object => ({
  jobId: id,
  name,
  state,
  app,
  chunks,
  cost,
  createdAt: new Date(createdAt).toISOString(),
  endedAt: endedAt === undefined ? null : new Date(endedAt).toISOString(),
  reason: reason ?? null,
  error: error ?? null
})

function withoutSecret({ sealed: _, ...webhook }: StoredWebhook): Webhook {
  return webhook
}
