import { Readable } from 'node:stream'
import { type Static, type TSchema, Type } from '@sinclair/typebox'
import type { FastifyReply, FastifyRequest, FastifySchema } from 'fastify'
import { sendStreaming } from '../streaming-response.ts'
import { JobFeed } from '../job-feed.ts'
import { clientDisconnectSignal, SHORT_BODY_BYTES, allowLargeBodies } from '../server.ts'
import { streamJsonList } from '../json-list.ts'
import { ReadQueues } from '../user-queues.ts'
import { ParamsSchema } from '../../model/block.ts'
import { Predecessors } from '../../model/job.ts'
import type { OrderChange, OrderedJob } from '../../service/stored-order.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import { TEMPLATE_ORDERINGS } from '../../service/templates.ts'
import {
  about,
  AnyObjectSchema,
  ById,
  DONE,
  done,
  GenericResponse,
  PageBody,
  paged,
  pageOf,
  PageQuery,
  Pagination,
  paginationOf,
  type Routes,
  streams
} from './common-schemas.ts'
import {
  changeOf,
  CheckInput,
  ConfigInput,
  configOf,
  JobChange,
  JobInput,
  jobUpdateView,
  JobReply,
  jobReply,
  JobSchema,
  PlanInput,
  publishedJob,
  SettingsInput,
  statesNamed,
  StopQuery
} from './job-schemas.ts'
import { signedFileUrls } from './signed-urls.ts'
import { NightshiftError } from '../../model/errors.ts'
import { ASSET_REQUEST } from '../../model/asset.ts'

const LONG = ['params', 'config', 'dataSource', 'dataDestination'] as const
const ListedJob = Type.Composite([Type.Omit(JobSchema, LONG), Type.Partial(Type.Pick(JobSchema, LONG))])
const JobPage = Type.Object({ pagination: Pagination, data: Type.Array(ListedJob) })
/** Administrators list all users' jobs, so one member could make the response too large to read. */
const Brief = Type.Optional(Type.Boolean({ description: 'leaves out long parameters and settings' }))
const JobQuery = Type.Object({
  ...PageQuery.properties,
  brief: Brief,
  sizes: Type.Optional(Type.Boolean({ description: 'also what each takes on the disk of the coordinator' }))
})
const Filter = Type.Object({
  ...PageBody.properties,
  brief: Brief,
  text: Type.Optional(Type.String({ maxLength: 200 })),
  state: Type.Optional(
    Type.Union([Type.Array(Type.String({ maxLength: 64 }), { maxItems: 50 }), Type.String({ maxLength: 64 })])
  )
})

/** ByteNite clients send either field. */
const NewName = Type.Object({
  name: Type.Optional(Type.String({ maxLength: 200 })),
  jobName: Type.Optional(Type.String({ maxLength: 200 }))
})
const Update = Type.Object(
  {
    ...SettingsInput.properties,
    ...ASSET_REQUEST,
    app: Type.Optional(Type.String({ maxLength: 160, description: 'runs the chunks that have not begun' }))
  },
  { additionalProperties: false }
)
const Retry = Type.Object({
  ...ASSET_REQUEST,
  ...SettingsInput.properties,
  app: Type.Optional(Type.String({ maxLength: 160, description: 'a fixed app; chunks that are done are kept' })),
  assembler: Type.Optional(Type.String({ maxLength: 160, description: 'another built-in assembler' })),
  params: Type.Optional(
    Type.Object(
      { assembler: Type.Optional(ParamsSchema) },
      { description: "merged into the assembler's parameters; null restores a default" }
    )
  )
})

export function jobRoutes(server: Routes, service: Service): void {
  const { orders, jobList, people } = service
  const links = signedFileUrls(service)
  const feed = new JobFeed(service)
  const [lists, sizings] = [new ReadQueues(4), new ReadQueues(1)]
  /** Looks jobs up lazily, so that a stalled response does not retain removed ones. */
  const textsOf = function* (user: User, { ids, sizes, brief }: FoundJobs): Generator<string> {
    const textOf = (id: string): string => {
      const { job, ...rest } = jobList.get(user, id)
      const bytes = sizes?.get(id)
      const sized = job === undefined ? {} : { job: bytes === undefined ? job : { ...job, bytes } }
      return JSON.stringify((brief === true ? jobUpdateView : publishedJob)({ ...rest, ...sized }))
    }
    for (const id of ids) if (jobList.isVisible(user, id)) yield textOf(id)
  }
  const sendList = async (out: FastifyReply, user: User, page: Page, found: FoundJobs): Promise<FastifyReply> => {
    // The list may include the parameters of all the user's jobs.
    const text = lists.of(user.id, async function* () {
      yield* streamJsonList({ pagination: paginationOf(found.total, page) }, 'data', textsOf(user, found), job => job)
    })
    return await out.type('application/json').send(Readable.from(text, { objectMode: false }))
  }
  const reply = (request: FastifyRequest, ordered: OrderedJob): Static<typeof JobReply> =>
    jobReply(ordered, { uploadUrl: links.upload(request, ordered.order.id), ignored: request.ignored })
  allowLargeBodies(server)

  server.post(
    '/jobs',
    about('Create a job', {
      headers: Type.Object({
        'idempotency-key': Type.Optional(
          Type.String({ maxLength: 200, description: 'repeating a request with the same key creates no second job' })
        )
      }),
      body: JobInput,
      response: JobReply
    }),
    async request => {
      const { jobId = '', run = false, ...rest } = request.body
      const key = request.headers['idempotency-key']
      const id = jobId !== '' || key === undefined ? jobId : orders.idFor(request.user, String(key))
      const options = { startsNow: run, requireRight: people.accessCheck(request), ...(id === '' ? {} : { id }) }
      return reply(request, await orders.create(request.user, changeOf(rest), options))
    }
  )
  server.post(
    '/jobs/plan',
    about('Estimate cost and duration; nothing is started or stored', { body: PlanInput }),
    async ({ user, body: { chunks, ...job } }, out) =>
      await orders.plan(user, changeOf(job), chunks, clientDisconnectSignal(out))
  )
  server.post(
    '/jobs/check',
    about('Check a request before uploading its input and blocks; unknown fields are errors', { body: CheckInput }),
    async ({ user, ignored, body: { unsent = {}, jobId = '', run = false, ...job } }) => {
      if (ignored !== '')
        throw new NightshiftError('NS_E_CONFIG', `the job cannot run like this: ${ignored}`, {
          remedy: 'correct the name, or leave it out'
        })
      await orders.check(user, changeOf(job), { unsent, id: jobId, startsNow: run })
      return {}
    }
  )
  server.post(
    '/jobs/predecessors',
    about('Check that a job could follow these, and what it would wait for', {
      body: Type.Object({ after: Predecessors }),
      bodyLimit: SHORT_BODY_BYTES
    }),
    async ({ user, body }) => await service.pipelines.report(user, body.after)
  )
  server.get(
    '/jobs',
    about('Jobs, newest first', { querystring: JobQuery, response: JobPage }),
    async ({ user, query }, out) => {
      const found = jobList.page(user, { ...pageOf(query), orderBy: query.orderBy })
      const sized =
        query.sizes === true
          ? { sizes: await sizings.whole(user.id, async () => await jobList.sizesOf(found.ids)) }
          : {}
      return await sendList(out, user, pageOf(query), { ...found, ...sized, brief: query.brief })
    }
  )
  server.post(
    '/jobs/filter',
    about('Jobs by text and state', { body: Filter, response: JobPage, bodyLimit: SHORT_BODY_BYTES }),
    async ({ user, body: { pagination, orderBy, text, state, brief } }, out) => {
      const page = pageOf(pagination ?? {})
      const states = state === undefined ? undefined : [state].flat().flatMap(statesNamed)
      const wanted = { ...(text === undefined ? {} : { text }), ...(states === undefined ? {} : { states }) }
      return await sendList(out, user, page, { ...jobList.page(user, { ...page, orderBy, wanted }), brief })
    }
  )
  server.post('/jobs/runningTasks', about('Running tasks', { body: PageBody }), async ({ user, body }) => {
    const { items, pagination } = paged(jobList.running(user), body.pagination ?? {})
    return { pagination, tasks: items }
  })
  server.get('/jobs/templates', { schema: { hide: true, querystring: PageQuery } }, async ({ user, query }) => {
    const { items, pagination } = paged(await service.templates.list(user.id), query, TEMPLATE_ORDERINGS)
    return { pagination, data: items.map(({ id, description }) => ({ id, name: id, description })) }
  })
  server.get('/jobs/estimation/:id', { schema: { hide: true, params: ById } }, async ({ user, params }, out) => {
    const { price } = await orders.planOf(user, params.id, clientDisconnectSignal(out))
    return { estimation: { totalEstimation: price.total.typical } }
  })
  server.get('/jobs/:id', about('A job', { params: ById, response: JobReply }), async request =>
    reply(request, jobList.get(request.user, request.params.id))
  )

  // ByteNite's action routes: the id before or after the verb, with PATCH or POST.
  const verb = <Body>(
    name: string,
    schema: FastifySchema,
    run: (request: FastifyRequest<{ Params: Static<typeof ById>; Body: Body }>) => Promise<unknown>
  ): void => {
    for (const url of [`/jobs/:id/${name}`, `/jobs/${name}/:id`])
      server.route({
        method: ['POST', 'PATCH'],
        url,
        schema: { hide: !url.startsWith('/jobs/:'), params: ById, ...schema },
        handler: async request => await run(request as never)
      })
  }
  const change = <Body extends TSchema>(
    name: string,
    summary: string,
    body: Body,
    changeIn: (body: Static<Body>) => OrderChange
  ): void =>
    verb<Static<Body>>(name, { summary, body, response: JobReply }, async request => {
      const { user, params } = request
      return reply(request, await orders.change(user, params.id, changeIn(request.body), people.accessCheck(request)))
    })
  change('datasource', 'Change the data source or destination', JobChange, changeOf)
  change('jobname', 'Change the name', NewName, ({ name, jobName = '' }) => ({ name: name ?? jobName }))
  change('params', 'Change parameters', AnyObjectSchema, params => ({ params }))
  change('configs', 'Change the configuration', ConfigInput, config => ({ config: configOf(config) }))
  verb<Static<typeof ConfigInput>>(
    'run',
    { summary: 'Run a job, or a failed one again', body: ConfigInput, response: GenericResponse },
    async ({ user, keyId, params, body, ignored }) => {
      await orders.run(user, params.id, configOf(body), people.accessCheck({ user, keyId }))
      return { ...DONE, message: ignored }
    }
  )
  verb(
    'abort',
    { summary: 'Stop a job, or delete one that never ran', querystring: StopQuery, response: GenericResponse },
    async ({ user, params, query }) =>
      await done(orders.abort(user, params.id, (query as Static<typeof StopQuery>).after))
  )
  server.post(
    '/jobs/:id/retry',
    about('Run what failed or is missing', { params: ById, body: Retry, response: JobReply }),
    async request => {
      const { user, keyId, params, body } = request
      return reply(request, await orders.retry(user, params.id, body, people.accessCheck({ user, keyId })))
    }
  )
  server.post(
    '/jobs/:id/update',
    about('Change the settings of an unfinished job', { params: ById, body: Update, response: JobReply }),
    async request =>
      reply(request, await orders.update(request.user, request.params.id, request.body, people.accessCheck(request)))
  )
  for (const [action, summary] of [
    ['pause', 'Let running work finish, and start nothing new'],
    ['resume', 'Continue a paused job']
  ] as const)
    server.post(`/jobs/:id/${action}`, about(summary, { params: ById, response: JobReply }), async request =>
      reply(request, await orders.setPaused(request.user, request.params.id, action === 'pause'))
    )
  server.delete(
    '/jobs/:id',
    about('Remove a job that has ended, with its output', { params: ById, response: GenericResponse }),
    async ({ user, params }) => await done(orders.remove(user, params.id))
  )
  server.get(
    '/events',
    about('Your jobs and their tasks after every change: as server-sent events if you accept those, else as lines', {
      response: streams('text/event-stream', 'application/x-ndjson')
    }),
    async ({ user, headers }, out) => {
      const format = headers.accept?.includes('text/event-stream') === true ? 'events' : 'lines'
      return await sendStreaming(out, format, feed.read(user, format, clientDisconnectSignal(out)), bytes => bytes)
    }
  )
}

type Page = ReturnType<typeof pageOf>
type FoundJobs = ReturnType<Service['jobList']['page']> & {
  readonly sizes?: ReadonlyMap<string, number | undefined>
  readonly brief: boolean | undefined
}
