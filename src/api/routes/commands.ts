import { open } from 'node:fs/promises'
import { Socket } from 'node:net'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import {
  CommandJobSpecSchema,
  CommandSchema,
  ProcessRequestSchema,
  ResumptionSchema,
  ValueHash
} from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import { Choice, closed, Count } from '../../model/files.ts'
import { JOB_ID_PATTERN } from '../../model/ids.ts'
import { Predecessors } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import type { RunningCommandJob } from '../../commands/service/command-job.ts'
import type { SharedValues } from '../../commands/service/persistent/shared-values.ts'
import { OWNER } from '../../service/users.ts'
import type { NodeService } from '../../node/node-service.ts'
import { readJsonLines } from '../json-lines.ts'
import { sendStreaming } from '../streaming-response.ts'
import { clientDisconnectSignal, streamRequestBodies } from '../server.ts'
import { about, ById, type Routes, streams } from './common-schemas.ts'

const Batch = Type.Object({
  commands: Type.Optional(Type.Array(CommandSchema, { maxItems: LIMITS.commandBatch })),
  oneAtATime: Type.Optional(Type.Boolean({ description: 'from now on, each command sees what all before it did' })),
  close: Type.Optional(Type.Boolean({ description: 'no more commands follow' }))
})
const Progress = Type.Object(
  { succeeded: Count, failed: Count, total: Count },
  { description: 'the commands that have ended before this request, and all that the job has' }
)
const NewJob = Type.Object(
  {
    spec: CommandJobSpecSchema,
    progress: Type.Optional(Progress),
    ...ResumptionSchema.properties,
    ...Batch.properties
  },
  closed
)
const Snapshot = Type.Object({
  paths: Type.Optional(
    Type.Array(Type.String({ maxLength: 4096, pattern: '^[^\\u0000]*$' }), { maxItems: LIMITS.snapshotPaths })
  ),
  refused: Type.Optional(Type.String({ maxLength: 4096, description: 'why the project is not sent' }))
})
const ByNewId = Type.Object({ id: Type.String({ pattern: JOB_ID_PATTERN.source }) })
const Wait = Type.Object({
  name: Type.String({ maxLength: 200 }),
  after: Predecessors,
  reason: Type.Object({
    code: Choice(['PREDECESSOR_PENDING', 'PREDECESSOR_FAILED']),
    text: Type.String({ maxLength: LIMITS.reasonChars })
  }),
  since: Type.Number({ description: 'when the job was started or retried; an earlier abort no longer counts' })
})
const WaitEnd = Type.Object({
  error: Type.Optional(Type.Object({ code: Type.String(), message: Type.String(), remedy: Type.String() }))
})
const Acknowledgement = Type.Object({ seqs: Type.Array(Count) })
const Cancellation = Type.Object({ running: Type.Optional(Choice(['kill', 'finish'])) })
const RequestBatch = Type.Object({
  requests: Type.Optional(Type.Array(ProcessRequestSchema, { maxItems: LIMITS.commandBatch })),
  ack: Type.Optional(Type.Array(Count, { description: 'results to release' })),
  cancel: Type.Optional(Type.Array(Count, { description: 'requests to drop or kill' })),
  release: Type.Optional(Type.Array(ValueHash, { description: 'values that no unfinished request names' })),
  close: Batch.properties.close
})
type RequestBatch = Static<typeof RequestBatch>
const ByValue = Type.Object({ ...ById.properties, hash: ValueHash })
const ByBlob = Type.Object({ ...ById.properties, blob: Type.String({ pattern: '^[0-9a-f-]{36}$' }) })

/** Command jobs. They reach the owner's real files, so they need the token from the coordinator's data directory. */
export function commandRoutes(server: Routes, { commands, pools }: NodeService): void {
  const bodyLimit = LIMITS.commandRequestBytes
  server.addHook('onRequest', async ({ user, keyId, tokenId }) => {
    // an API key lets a program elsewhere run jobs; it must not open the owner's home directory
    if (user.id === OWNER && keyId === undefined && tokenId === undefined) return
    throw new NightshiftError('NS_E_FORBIDDEN', "command jobs are for the coordinator's owner, on its machine", {
      remedy: 'use the token in api.json of its data directory, or submit an ordinary job'
    })
  })
  server.get('/commands/capacity', about('Own machines and their slots'), async () => ({
    ...(await commands.capacity()),
    poolSlots: pools.maxSlots || undefined
  }))
  server.post(
    '/commands',
    about("Run commands in a directory of the coordinator's machine", { body: NewJob, bodyLimit }),
    async ({ body }) => {
      const created = await commands.create(body.spec, body)
      if ((body.id ?? body.progress) !== undefined) commands.history.markResumable(created.id, body.progress)
      if (body.oneAtATime === true) commands.job(created.id).runOneAtATime()
      commands.job(created.id).submit(body.commands ?? [], body.close === true)
      return { ...created, commitLog: commands.history.commitLogOf(created.id) }
    }
  )
  server.post(
    '/commands/:id/tasks',
    about('Add commands to an open job', { params: ById, body: Batch, bodyLimit }),
    async ({ params, body }) => {
      if (body.oneAtATime === true) commands.job(params.id).runOneAtATime()
      commands.job(params.id).submit(body.commands ?? [], body.close === true)
      return {}
    }
  )
  server.post(
    '/commands/:id/interrupt',
    about('Send SIGINT to the running commands, and start no more', { params: ById }),
    async ({ params }) => {
      await commands.job(params.id).interrupt()
      return {}
    }
  )
  server.post(
    '/commands/:id/wait',
    about('List a job whose client waits for other jobs', { params: ByNewId, body: Wait }),
    async ({ params, body }) => {
      commands.history.wait(params.id, body)
      return commands.history.get(params.id)
    }
  )
  server.post(
    '/commands/:id/end-wait',
    about('End a job that has waited, and submits no commands', { params: ById, body: WaitEnd }),
    async ({ params, body }) => {
      commands.history.endWait(params.id, body.error)
      return {}
    }
  )
  const valuesOf = (id: string): SharedValues => {
    const { persistent } = commands.job(id)
    if (persistent !== undefined) return persistent.values
    throw new NightshiftError('NS_E_USAGE', `job ${id} takes commands, not requests or values`, {
      remedy: 'create a job with "persistent" in its spec'
    })
  }
  server.post(
    '/commands/:id/requests',
    about('Add or cancel requests of a persistent job', { params: ById, body: RequestBatch, bodyLimit }),
    async ({ params, body }) => {
      applyRequests(commands.job(params.id), valuesOf(params.id), body)
      return {}
    }
  )
  server.register(async (scope: Routes) => {
    streamRequestBodies(scope)
    scope.post(
      '/commands/:id/request-stream',
      about('Like /requests, with a body on each line', { consumes: ['application/x-ndjson'], params: ById }),
      async ({ params, raw }) => {
        const [job, values] = [commands.job(params.id), valuesOf(params.id)]
        // a client may have no call for days
        if (raw.socket instanceof Socket) raw.socket.setTimeout(0)
        await readJsonLines(raw, bodyLimit, line => applyRequests(job, values, checkedRequests(line)))
        return {}
      }
    )
    scope.put(
      '/commands/:id/values/:hash',
      about('Store a value that requests share', {
        consumes: ['application/octet-stream'],
        params: ByValue,
        bodyLimit: LIMITS.inputBytes
      }),
      async ({ params, raw }) => {
        await valuesOf(params.id).store(params.hash, raw)
        return {}
      }
    )
  })
  server.get(
    '/commands/:id/events',
    about('Results and progress; a job without a reader is cancelled', {
      params: ById,
      response: streams('application/x-ndjson'),
      exposeHeadRoute: false
    }),
    async ({ params }, reply) =>
      await sendStreaming(reply, 'lines', commands.job(params.id).read(clientDisconnectSignal(reply)), text => text)
  )
  server.post(
    '/commands/:id/ack',
    about('Release results and their blobs', { params: ById, body: Acknowledgement, bodyLimit }),
    async ({ params, body }) => {
      commands.job(params.id).acknowledge(body.seqs)
      return {}
    }
  )
  server.get(
    '/commands/:id/output',
    about('What the running commands have printed so far', { params: ById }),
    async ({ params }) => ({ commands: await commands.job(params.id).runningOutput() })
  )
  server.get(
    '/commands/:id/blobs/:blob',
    about('Large content of a result', { params: ByBlob, response: streams('application/octet-stream') }),
    async ({ params }, reply) => {
      const file = await open(commands.job(params.id).blobPath(params.blob)).catch((cause: unknown) => {
        throw new NightshiftError('NS_E_BLOB_MISSING', `there is no blob ${params.blob}`, {
          remedy: 'read a blob before acknowledging its result',
          cause
        })
      })
      return await reply.type('application/octet-stream').send(file.createReadStream())
    }
  )
  server.put(
    '/commands/:id/snapshot',
    about('List the files that other machines get', { params: ById, body: Snapshot, bodyLimit }),
    async ({ params, body }) => {
      commands.job(params.id).setSnapshot(body)
      return {}
    }
  )
  server.post(
    '/commands/:id/cancel',
    about('Start no more commands', { params: ById, body: Cancellation }),
    async ({ params, body }) => {
      if (body.running === 'finish') commands.job(params.id).drain()
      else commands.job(params.id).cancel()
      return {}
    }
  )
}

function applyRequests(job: RunningCommandJob, values: SharedValues, batch: RequestBatch): void {
  const { requests = [], ack = [], cancel = [], release = [], close = false } = batch
  job.submit(
    requests.map(request => ({ seq: request.seq, argv: [], request })),
    close
  )
  job.acknowledge(ack)
  job.cancelTasks(cancel)
  values.release(release)
}

/** @throws NS_E_USAGE */
function checkedRequests(line: unknown): RequestBatch {
  if (Value.Check(RequestBatch, line)) return line
  const { path = '', message = '' } = Value.Errors(RequestBatch, line).First() ?? {}
  throw new NightshiftError('NS_E_USAGE', `a line of the request body is not valid at "${path}": ${message}`, {
    remedy: 'fix this field and retry'
  })
}
