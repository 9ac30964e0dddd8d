import { Type } from '@sinclair/typebox'
import type { Service } from '../../service/service.ts'
import { sendStreaming } from '../streaming-response.ts'
import { LiveFeed } from '../live-feed.ts'
import { clientDisconnectSignal } from '../server.ts'
import { about, type Routes, streams } from './common-schemas.ts'

const LiveQuery = Type.Object({ job: Type.Optional(Type.String({ maxLength: 64 })) })

/** Multiplexes all live updates into one stream, because browsers limit connections per origin. */
export function liveRoutes(server: Routes, service: Service): void {
  const feed = new LiveFeed(service)
  server.get(
    '/live',
    about('Server-sent events: your jobs, the machines, and with `job` its chunks, after every change', {
      querystring: LiveQuery,
      response: streams('text/event-stream')
    }),
    async ({ user, query }, reply) => {
      const job = query.job === undefined ? undefined : service.jobList.get(user, query.job).order.id
      return await sendStreaming(reply, 'events', feed.read(user, job, clientDisconnectSignal(reply)), bytes => bytes)
    }
  )
}
