import { Readable } from 'node:stream'
import { Type } from '@sinclair/typebox'
import { ById, type Routes } from '../../api/routes/common-schemas.ts'
import { clientDisconnectSignal } from '../../api/server.ts'
import { closed } from '../../model/files.ts'
import { type JobView, SubmissionSchema } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Service } from '../../service/service.ts'
import { currentName, explanationFields, withFormerNames } from '../fields.ts'
import { limitOf, streamLines } from './responses.ts'

const Job = Type.Pick(
  SubmissionSchema,
  ['name', 'description', 'app', 'partitioner', 'assembler', 'params', 'source', 'config'],
  closed
)
const Chunks = Type.Optional(Type.Integer({ minimum: 1, maximum: LIMITS.chunksPerJob }))
const Plan = Type.Object({ ...Job.properties, chunks: Chunks }, closed)
const Text = Type.Optional(Type.String())
const TaskQuery = Type.Object({ limit: Text, state: Text })
const LogQuery = Type.Object({ chunk: Type.Optional(Type.Integer()), follow: Text })

export function legacyJobRoutes(server: Routes, { orders, people, coordinator: { jobs, content } }: Service): void {
  const byId = () => ({ schema: { params: ById } })
  server.addHook('preSerialization', async (_request, _reply, payload) => withFormerNames(payload))

  server.post('/jobs', { schema: { body: Job } }, async (request, reply) => {
    const { source: files, ...order } = request.body
    const options = { startsNow: true, requireRight: people.accessCheck(request) }
    const { job } = await orders.create(request.user, { ...order, files }, options)
    return await reply.status(201).send(job)
  })
  server.post('/jobs/plan', { schema: { body: Plan } }, async ({ user, body }, reply) => {
    const { source: files, chunks, config, ...order } = body
    // Without an estimate today's plan has no `eta`.
    return await orders.plan(
      user,
      { ...order, files, config: { estimate: 1, ...config } },
      chunks,
      clientDisconnectSignal(reply)
    )
  })
  server.get('/jobs', async () => ({ jobs: jobs.list() }))
  server.get('/jobs/:id', byId(), async ({ params }) => jobs.get(params.id))
  server.get('/jobs/:id/explain', byId(), async ({ params }) => explanationFields(await jobs.explain(params.id)))
  server.get('/jobs/:id/outputs', byId(), async ({ params }) => ({ files: await jobs.grantOutputs(params.id) }))
  server.get('/jobs/:id/tasks', { schema: { params: ById, querystring: TaskQuery } }, async (request, reply) => {
    const { limit, state } = request.query
    const page = { offset: 0, limit: limitOf(limit, 1000), state: state && currentName(state) }
    return await jobs.attempts(request.params.id, page, clientDisconnectSignal(reply))
  })
  server.post('/jobs/:id/abort', byId(), async ({ params }) => await jobs.abort(params.id))
  server.post('/jobs/:id/retry', byId(), async ({ user, params }) => (await orders.retry(user, params.id)).job)
  server.get('/jobs/:id/receipt', byId(), async ({ params }, reply) => {
    const { sha256, size } = await jobs.receipt(params.id)
    return await reply
      .type('application/json')
      .header('content-length', size)
      .send(Readable.from(content.read(sha256), { objectMode: false }))
  })
  server.get('/jobs/:id/events', byId(), async ({ params }, reply) => {
    const event = (job: JobView): string => `event: job\ndata: ${JSON.stringify(withFormerNames(job))}\n`
    return await streamLines(reply, jobs.changes(params.id, clientDisconnectSignal(reply)), event, 'text/event-stream')
  })
  server.get('/jobs/:id/logs', { schema: { params: ById, querystring: LogQuery } }, async (request, reply) => {
    const { chunk, follow } = request.query
    const lines = jobs.log(request.params.id, { chunk, follow: follow === 'true' }, clientDisconnectSignal(reply))
    return await streamLines(reply, lines, line => JSON.stringify(line))
  })
}
