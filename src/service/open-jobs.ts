import type { JobAccess } from '../coordinator/access/jobs.ts'
import type { OpenJobAccess } from '../coordinator/access/open-jobs.ts'
import { type AuthorizationCheck, inputNotUploaded } from '../coordinator/io/submit.ts'
import { NightshiftError } from '../model/errors.ts'
import type { AbortAfter } from '../model/job.ts'
import type { AddedChunk, NewChunk, ResultPage } from '../model/open-job.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { ContentRights } from './content-rights.ts'
import type { JobList } from './job-list.ts'
import { type Orders, requireOwn } from './orders.ts'
import type { User } from './records.ts'
import { differencesFrom } from './reopening.ts'
import type { OrderChange, OrderedJob } from './stored-order.ts'

interface Context {
  readonly jobs: JobAccess
  readonly access: OpenJobAccess
  readonly list: JobList
  readonly orders: Orders
  readonly rights: ContentRights
}

/** What a script does to a running job: it adds chunks, reads the results, and decides when to stop. */
export class OpenJobs {
  readonly #context: Context
  /** two scripts that open one name must get one job */
  readonly #openings = new Limiter(1)

  constructor(context: Context) {
    this.#context = context
  }

  /**
   * Finds the user's latest open job of this name, in any state, or starts one.
   * @throws NS_E_CONFIG if that job differs from the request
   */
  async open(user: User, wanted: OrderChange, requireRight: AuthorizationCheck): Promise<OrderedJob> {
    const { jobs, list, orders } = this.#context
    const { name } = wanted
    if (name === undefined)
      throw new NightshiftError('NS_E_USAGE', 'the job has no name', { remedy: 'give one, by which it is found again' })
    return await this.#openings.run(`${user.id} ${name}`, async () => {
      const [found] = [...jobs.ids()]
        .flatMap(id => jobs.record(id) ?? [])
        .filter(record => record.user === user.id && record.open !== undefined && record.spec.name === name)
        .sort((a, b) => b.createdAt - a.createdAt)
      const request = { ...wanted, config: { ...wanted.config, open: true } }
      if (found === undefined) return await orders.create(user, request, { startsNow: true, requireRight })
      const existing = list.get(user, found.id)
      const resolved = await orders.resolve(user, request)
      const anew = `to start anew, choose another name, or end this job and run "nightshift job remove ${found.id}"`
      if (resolved.submission.app !== `sha256:${found.spec.app.hash}`)
        throw new NightshiftError('NS_E_CONFIG', `the job "${name}" exists, and runs another app`, {
          remedy: `"nightshift job update ${found.id} --app APP" changes it; ${anew}`
        })
      const differences = differencesFrom(found, existing.order, resolved)
      if (differences.length > 0)
        throw new NightshiftError('NS_E_CONFIG', `the job "${name}" exists, and has ${differences.join(', ')}`, {
          remedy: `ask for the job as it is, or change it with "nightshift job update ${found.id}"; ${anew}`
        })
      return existing
    })
  }

  async add(
    user: User,
    id: string,
    chunks: readonly NewChunk[],
    requireRight: AuthorizationCheck
  ): Promise<readonly AddedChunk[]> {
    const { access, rights } = this.#context
    const jobId = this.#own(user, id)
    const uploads = chunks.flatMap(({ key, sha256 }) => (sha256 === undefined ? [] : { key, sha256 }))
    const lacking = await rights.firstInaccessible(user, uploads)
    if (lacking !== undefined) throw inputNotUploaded(lacking.key)
    return await access.add(jobId, chunks, requireRight)
  }

  async results(user: User, id: string, after: number | undefined, waiting: AbortSignal): Promise<ResultPage> {
    return await this.#context.access.results(this.#context.list.partitioned(user, id).id, after, waiting)
  }

  async consume(user: User, id: string, cursor: number): Promise<void> {
    await this.#context.access.consume(this.#own(user, id), cursor)
  }

  async close(user: User, id: string): Promise<OrderedJob> {
    await this.#context.access.close(this.#own(user, id), user.id)
    return this.#context.list.get(user, id)
  }

  async finish(user: User, id: string, after?: AbortAfter): Promise<OrderedJob> {
    await this.#context.access.finish(this.#own(user, id), user.id, after)
    return this.#context.list.get(user, id)
  }

  #own(user: User, id: string): string {
    const order = this.#context.list.partitioned(user, id)
    requireOwn(user, order)
    return order.id
  }
}
