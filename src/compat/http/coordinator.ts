// The coordinator's HTTP API of 7e27023.
import { Readable } from 'node:stream'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { errorBody } from '../../api/errors.ts'
import { ById, type Routes } from '../../api/routes/common-schemas.ts'
import { contentRoutes } from '../../api/routes/content.ts'
import { imageRoutes } from '../../api/routes/images.ts'
import { allowLargeBodies } from '../../api/server.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { NodeService } from '../../node/node-service.ts'
import { bankRoutes } from '../bank/routes.ts'
import {
  checkpointFields,
  coordinatorStatusFields,
  machineFields,
  machineRecordFields,
  withFormerNames
} from '../fields.ts'
import { requireImageName } from '../image-name.ts'
import { legacyBlockRoutes } from './blocks.ts'
import { legacyJobRoutes } from './jobs.ts'
import { limitOf, streamLines } from './responses.ts'

/** Call it before today's routes are added: it extends one of them. */
export function legacyCoordinatorRoutes(server: FastifyInstance, service: NodeService): void {
  addJournalEntries(server, service)
  server.register(
    async (scope: Routes) => {
      scope.addHook('onRoute', route => {
        route.schema = { ...route.schema, hide: true, response: undefined }
        // That release had one user, so these routes show everything.
        route.config = { ...route.config, isForAdmins: true }
      })
      scope.setErrorHandler(async (error, _, reply) => {
        if (!(error instanceof NightshiftError) || error.code !== 'NS_E_JOB_STATE') throw error
        await reply.status(409).send(errorBody(error, 409))
      })
      allowLargeBodies(scope)
      for (const add of [
        legacyJobRoutes,
        legacyBlockRoutes,
        blobRoutes,
        legacyImageRoutes,
        nodeRoutes,
        ledgerRoutes,
        bankRoutes
      ])
        scope.register(async (inner: Routes) => add(inner, service))
    },
    { prefix: '/v1' }
  )
}

function blobRoutes(server: Routes, service: NodeService): void {
  server.addHook('onRoute', route => void (route.url = route.url.replace('/content', '/blobs')))
  contentRoutes(server, service)
}

function legacyImageRoutes(server: Routes, service: NodeService): void {
  server.addHook('onRoute', route => {
    if (route.method !== 'PUT') return
    route.schema = { ...route.schema, querystring: { ...(route.schema?.querystring as object), required: [] } }
    route.preHandler = async ({ query }) => void requireImageName((query as { name?: string }).name)
  })
  // Today's progress stream has blank keep-alive lines, which that release's readers would parse as JSON.
  server.addHook('onSend', async ({ method }, _, payload) =>
    method === 'POST' && payload instanceof Readable ? payload.filter(line => line !== '\n') : payload
  )
  imageRoutes(server, service)
}

function nodeRoutes(server: Routes, { coordinator }: NodeService): void {
  server.get('/status', async () => coordinatorStatusFields(coordinator.status()))
  server.get('/reachability', async () => coordinator.reachability())
  server.get('/peers', async () => ({ peers: coordinator.introductions() }))
  server.get('/incidents', async () => withFormerNames({ incidents: coordinator.incidents() }))
  server.get('/nodes', async () => ({ nodes: coordinator.workers().map(machineFields) }))
  server.get('/nodes/:id', { schema: { params: ById } }, async ({ params }) => {
    const record = coordinator.worker(params.id)
    return withFormerNames(record && machineRecordFields(record))
  })
}

function ledgerRoutes(server: Routes, { coordinator: { ledger } }: NodeService): void {
  server.get('/wallet', async () => ({ accounts: ledger.accounts(), books: ledger.check() }))
  server.post('/ledger/adopt-receipts', async () => ({ adopted: await ledger.adoptReceipts() }))
  server.post('/ledger/checkpoint', async () => checkpointFields(await ledger.takeCheckpoint()))
  server.get('/ledger/checkpoint', async () => {
    const line = JSON.parse(await ledger.lastCheckpoint()) as { checkpoint: object }
    return { ...line, checkpoint: checkpointFields(line.checkpoint) }
  })
  server.get<{ Querystring: { since?: string } }>('/ledger/journal', async ({ query }, reply) => {
    const lines = query.since === 'checkpoint' ? ledger.journalSinceCheckpoint() : ledger.journal()
    return await streamLines(reply, lines, line => line)
  })
}

/** Today's limit for a page of transactions. */
const MAX_PAGE = 1000

/** `GET /v1/wallet/transactions` returned journal entries. Callers without a key, as all were then, get both forms. */
function addJournalEntries(server: FastifyInstance, { coordinator: { ledger } }: NodeService): void {
  const limits = new WeakMap<FastifyRequest, number>()
  const queryOf = ({ query }: FastifyRequest) => query as { limit?: string | number; account?: string }
  server.addHook('onRoute', route => {
    if (route.url !== '/v1/wallet/transactions') return
    route.preValidation = async request => {
      const { user, keyId, headers } = request
      if (user.role !== 'admin' || keyId !== undefined || headers.authorization === undefined) return
      const query = queryOf(request)
      limits.set(request, limitOf(query.limit, 50))
      if (Number(query.limit) > MAX_PAGE) query.limit = MAX_PAGE
    }
    route.preSerialization = async (request, reply, page) => {
      const limit = limits.get(request)
      if (limit === undefined || reply.statusCode !== 200) return page
      return { ...(page as object), entries: await ledger.transactions(limit, queryOf(request).account) }
    }
  })
}
