import { Readable } from 'node:stream'
import { type Static, Type } from '@sinclair/typebox'
import type { FastifyReply } from 'fastify'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import type { Order } from '../../service/stored-order.ts'
import { pick } from '../../util/pick.ts'
import { sendStreaming } from '../streaming-response.ts'
import { streamJsonList } from '../json-list.ts'
import { clientDisconnectSignal } from '../server.ts'
import { ReadQueues } from '../user-queues.ts'
import { about, ById, type Routes, streams } from './common-schemas.ts'

const ByChunk = Type.Object({ ...ById.properties, chunk: Type.Integer({ minimum: 0, maximum: 999_999_999 }) })
const LogQuery = Type.Object({ chunk: Type.Optional(Type.Integer()), follow: Type.Optional(Type.Boolean()) })
const TaskQuery = Type.Object({
  offset: Type.Optional(Type.Integer({ minimum: 0 })),
  limit: Type.Optional(Type.Integer({ minimum: 1, maximum: 10_000 })),
  state: Type.Optional(Type.String({ maxLength: 64 }))
})

/** Interval at which a stream checks that its job still exists. */
const REMOVAL_POLL_MS = 2000

/** What a copy or a retry of a job needs, and its published form leaves out. */
export interface JobProvenance extends Pick<Order, 'after' | 'inputFrom' | 'reuse' | 'assets'> {
  /** the hash of the app that it runs; unset for a draft */
  readonly appHash?: string
  /** its uploaded input */
  readonly files: readonly (FileRef & { readonly isStored: boolean })[]
}

/** Subresources of a started job: chunks, tasks, events, logs and receipt. */
export function jobDetailRoutes(server: Routes, { jobList, pipelines, coordinator }: Service): void {
  const [readings, lists] = [new ReadQueues(8), new ReadQueues(4)]
  /** Resolves the full id of a started job that the user may see. */
  const startedJob = ({ user, params }: { readonly user: User; readonly params: Static<typeof ById> }): string => {
    const { order, job } = jobList.get(user, params.id)
    if (job !== undefined) return order.id
    throw new NightshiftError('NS_E_JOB_STATE', `job ${order.id} was made, but not run yet`, {
      remedy: `run it with POST /v1/computing/jobs/${order.id}/run`
    })
  }
  /** Closes a stream when its job is removed; a stalled reader would otherwise retain the job. */
  const endWithJob = (id: string, { raw }: FastifyReply): void => {
    if (raw.destroyed) return
    const timer = setInterval(() => {
      if (!jobList.hasStarted(id)) raw.destroy()
    }, REMOVAL_POLL_MS)
    raw.once('close', () => clearInterval(timer))
  }

  server.get('/jobs/:id/origin', { schema: { hide: true, params: ById } }, async ({ user, params }) => {
    const { jobs, content } = coordinator
    const { order } = jobList.get(user, params.id)
    const files: JobProvenance['files'][number][] = []
    for (const file of order.files ?? [])
      files.push({ ...file, isStored: (await content.size(file.sha256)) !== undefined })
    const app = jobs.has(order.id) ? { appHash: jobs.submitted(order.id).spec.app.hash } : {}
    return { ...pick(order, ['after', 'inputFrom', 'reuse', 'assets']), ...app, files } satisfies JobProvenance
  })
  server.get('/jobs/:id/explain', about('Explain the state of a job', { params: ById }), async request => {
    const id = startedJob(request)
    const chain = pipelines.chain(request.user, id)
    return { ...(await jobList.sourceOf(id).explain(id)), ...(chain.length === 0 ? {} : { chain }) }
  })
  server.get(
    '/jobs/:id/chunks/:chunk',
    about('Input, attempts and result of one chunk', { params: ByChunk }),
    async request => {
      const id = startedJob(request)
      return await jobList.sourceOf(id).chunk(id, request.params.chunk)
    }
  )
  server.get(
    '/jobs/:id/tasks',
    about('Attempts at its chunks', { params: ById, querystring: TaskQuery }),
    async (request, reply) => {
      const { limit = 1000, offset = 0, state } = request.query
      const id = startedJob(request)
      // Each attempt may include the tail of the app's output.
      const text = lists.of(request.user.id, async function* () {
        const { tasks, ...rest } = await jobList
          .sourceOf(id)
          .attempts(id, { limit, offset, state }, clientDisconnectSignal(reply))
        yield* streamJsonList(rest, 'tasks', tasks, task => JSON.stringify(task))
      })
      return await reply.type('application/json').send(Readable.from(text, { objectMode: false }))
    }
  )
  server.get(
    '/jobs/:id/receipt',
    about('The signed record of an ended job', { params: ById }),
    async (request, reply) => {
      const id = startedJob(request)
      const { size, read } = await jobList.sourceOf(id).files.receipt(id)
      if (size !== undefined) reply.header('content-length', size)
      return await reply.type('application/json').send(Readable.from(read(), { objectMode: false }))
    }
  )
  server.get(
    '/jobs/:id/events',
    about('Server-sent events: the job after every change, until it has ended', {
      params: ById,
      response: streams('text/event-stream')
    }),
    async (request, reply) => {
      const id = startedJob(request)
      endWithJob(id, reply)
      const changes = jobList.sourceOf(id).changes(id, clientDisconnectSignal(reply))
      return await sendStreaming(reply, 'events', changes, job => `event: job\ndata: ${JSON.stringify(job)}\n\n`)
    }
  )
  server.get(
    '/jobs/:id/chunk-results',
    about('The result of each chunk as soon as it is accepted, as newline-delimited JSON, until the job has ended', {
      description: 'A chunk is repeated if its worker is penalized later: the last line of a chunk counts.',
      params: ById,
      response: streams('application/x-ndjson')
    }),
    async (request, reply) => {
      const id = startedJob(request)
      const follow = await jobList.sourceOf(id).files.follow(id)
      endWithJob(id, reply)
      const signal = clientDisconnectSignal(reply)
      const results = readings.of(request.user.id, () => follow(signal))
      return await sendStreaming(reply, 'lines', results)
    }
  )
  server.get(
    '/jobs/:id/logs',
    about('Log lines, as newline-delimited JSON', {
      params: ById,
      querystring: LogQuery,
      response: streams('application/x-ndjson')
    }),
    async (request, reply) => {
      const { chunk, follow = false } = request.query
      const id = startedJob(request)
      endWithJob(id, reply)
      const lines = jobList
        .sourceOf(id)
        .log(id, { ...(chunk === undefined ? {} : { chunk }), follow }, clientDisconnectSignal(reply))
      return await sendStreaming(reply, 'lines', lines)
    }
  )
}
