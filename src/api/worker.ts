import { type Static, Type } from '@sinclair/typebox'
import type { FastifyInstance } from 'fastify'
import { startWorker } from '../node/worker-node.ts'
import type { WorkerNode } from '../node/worker-handle.ts'
import type { WorkerOptions } from '../node/worker-options.ts'
import { systemClock, systemRandom } from '../node/system-services.ts'
import type { UnreachedPeer } from '../protocol/transport.ts'
import { Sessions } from '../service/sessions.ts'
import type { Logger } from '../util/logger.ts'
import { VERSION } from '../util/program-files.ts'
import type { WorkerStatus } from '../worker/reports.ts'
import { PageTickets } from './page-tickets.ts'
import { createServer, listen, newLocalToken, requireLocalToken } from './server.ts'
import { taggedRoutes } from './routes/common-schemas.ts'
import { ownerRoutes } from './routes/owner.ts'
import { dashboardRoutes } from './routes/dashboard.ts'
import { dashboardSessionRoutes } from './routes/sessions.ts'
import { type MetricsAddress, sendMetrics, serveMetrics, workerMetrics } from './metrics.ts'

/** Limit for a timed pause. */
const MAX_PAUSE_MS = 366 * 86_400_000

const PauseSchema = Type.Object(
  {
    /** default: until resumed */
    forMs: Type.Optional(Type.Number({ minimum: 1, maximum: MAX_PAUSE_MS })),
    /** stop running tasks and free their memory instead of suspending them */
    release: Type.Boolean({ default: false })
  },
  { additionalProperties: false }
)

export interface ServedWorkerOptions extends WorkerOptions {
  /** Prometheus listener; off by default */
  readonly metrics?: MetricsAddress
}

/** A worker with its HTTP API on loopback. Throws what `startWorker` throws. */
export async function serveWorker(options: ServedWorkerOptions): Promise<WorkerNode> {
  const node = await startWorker(options)
  const closers: (() => Promise<void>)[] = []
  const close = async () => await Promise.allSettled(closers.map(async it => await it()))
  try {
    const token = newLocalToken()
    const { dataDir, log } = options
    const tickets = await PageTickets.open(dataDir)
    const api = await listen(createWorkerApi(node, log, token, tickets), { port: 0, dataDir, tickets }, token)
    closers.push(api.close)
    if (options.metrics !== undefined)
      closers.push(await serveMetrics(options.metrics, workerMetrics(node), options.log))
    return { ...node, close: async ending => await node.close(ending).finally(close) }
  } catch (error) {
    await close()
    await node.close({ drain: false })
    throw error
  }
}

/** A worker's HTTP API, not yet listening. Callers need the token. */
export function createWorkerApi(node: WorkerNode, log: Logger, token: string, tickets?: PageTickets): FastifyInstance {
  const server = createServer('worker', log)
  const page = {
    sessions: new Sessions({ clock: systemClock, random: systemRandom }),
    tickets,
    nodeId: node.peerId,
    whoAsks: () => ({ userId: 'owner' }),
    isStillAuthorized: () => true
  }
  requireLocalToken(server, token, page)
  dashboardRoutes(server, 'worker')
  server.register(async scope => dashboardSessionRoutes(taggedRoutes('account', scope), page), { prefix: '/v1/auth' })
  workerRoutes(server, node)
  ownerRoutes(server, node)
  return server
}

/** The answer of `GET /v1/computing/status`. */
export interface ServedWorkerStatus extends WorkerStatus {
  readonly role: 'worker'
  readonly version: string
  readonly uptimeMs: number
  readonly addresses: readonly string[]
  readonly unreached: readonly UnreachedPeer[]
  /** error messages by platform */
  readonly failedSelfTests: Readonly<Record<string, string>>
}

/** Status and control routes for the machine's owner. */
function workerRoutes(server: FastifyInstance, node: WorkerNode): void {
  const startedAt = performance.now()
  const status = (): ServedWorkerStatus => ({
    role: 'worker',
    version: VERSION,
    uptimeMs: Math.round(performance.now() - startedAt),
    addresses: node.addresses(),
    unreached: node.unreached(),
    failedSelfTests: node.failedSelfTests(),
    ...node.status()
  })
  server.get('/v1/computing/status', async () => status())
  server.get('/v1/computing/reachability', async () => node.reachability())
  server.get('/v1/wallet/coordinators', async () => ({ worker: node.peerId, coordinators: node.coordinatorAccounts() }))
  server.get('/v1/owner/auctions', async () => ({ worker: node.peerId, auctions: node.auctions() }))
  server.get('/v1/computing/peers', async () => ({ peers: node.introductions() }))
  server.get('/metrics', async (_, reply) => await sendMetrics(reply, workerMetrics(node)))
  const after = async (change: Promise<unknown>): Promise<ServedWorkerStatus> => await change.then(status)
  server.post<{ Body: Static<typeof PauseSchema> }>(
    '/v1/owner/pause',
    { schema: { body: PauseSchema } },
    async ({ body: { forMs, release } }) => {
      const timed = forMs === undefined ? {} : { until: Date.now() + forMs }
      return await after(node.setOwnerCommand({ kind: 'pause', release, ...timed }))
    }
  )
  server.post('/v1/owner/resume', async () => await after(node.setOwnerCommand(null)))
  server.post('/v1/owner/finish', async () => await after(node.setOwnerCommand({ kind: 'finish' })))
  server.post('/v1/owner/lending/reload', async () => await after(node.reloadLending()))
  server.post('/v1/owner/drain', async () => await after(node.drain()))
}
