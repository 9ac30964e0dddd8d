import { Type } from '@sinclair/typebox'
import { Count } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { NewChunkSchema } from '../../model/open-job.ts'
import type { Service } from '../../service/service.ts'
import { Watchdog } from '../../util/deadline.ts'
import { clientDisconnectSignal, SHORT_BODY_BYTES } from '../server.ts'
import { about, ById, done, GenericResponse, type Routes } from './common-schemas.ts'
import { changeOf, JobChange, JobReply, jobReply, StopQuery } from './job-schemas.ts'

/** Less than the idle timeouts of common proxies. */
const MAX_WAIT_S = 20

const FeedQuery = Type.Object({
  after: Type.Optional({ ...Count, description: 'a cursor; default: the oldest event' }),
  wait: Type.Optional(Type.Number({ minimum: 0, maximum: MAX_WAIT_S, description: 'seconds to wait for an event' }))
})
const NewChunks = Type.Object({ chunks: Type.Array(NewChunkSchema, { maxItems: LIMITS.addedChunks }) })

/** Routes that feed a job, read its results as they come, and end it early. */
export function openJobRoutes(server: Routes, { openJobs, people }: Service): void {
  server.post(
    '/jobs/open',
    about('Start an open job, or find yours of this name', { body: JobChange, response: JobReply }),
    async request => jobReply(await openJobs.open(request.user, changeOf(request.body), people.accessCheck(request)))
  )
  server.post(
    '/jobs/:id/chunks',
    about('Add chunks to an open job: all of them, or none', {
      params: ById,
      body: NewChunks,
      bodyLimit: LIMITS.largeBodyBytes
    }),
    async request => ({
      chunks: await openJobs.add(request.user, request.params.id, request.body.chunks, people.accessCheck(request))
    })
  )
  server.get(
    '/jobs/:id/result-events',
    about('Accepted and revoked results, and failed chunks', { params: ById, querystring: FeedQuery }),
    async ({ user, params, query: { after, wait = 0 } }, reply) => {
      const waiting = new Watchdog(wait * 1000, () => new Error('waited'), clientDisconnectSignal(reply))
      return await openJobs.results(user, params.id, after, waiting.signal).finally(() => waiting.close())
    }
  )
  server.post(
    '/jobs/:id/consume',
    about('Store the cursor of an open job; the results before it may be released', {
      params: ById,
      body: Type.Object({ cursor: Count }),
      response: GenericResponse,
      bodyLimit: SHORT_BODY_BYTES
    }),
    async ({ user, params, body }) => await done(openJobs.consume(user, params.id, body.cursor))
  )
  server.post(
    '/jobs/:id/close',
    about('Take no more chunks, and complete the others', { params: ById, response: JobReply }),
    async ({ user, params }) => jobReply(await openJobs.close(user, params.id))
  )
  server.post(
    '/jobs/:id/finish',
    about('End as a success with what is computed', { params: ById, querystring: StopQuery, response: JobReply }),
    async ({ user, params, query }) => jobReply(await openJobs.finish(user, params.id, query.after))
  )
}
