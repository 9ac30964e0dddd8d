import type { FastifyInstance } from 'fastify'
import type { WorkerNode } from '../../node/worker-handle.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import { accountFields, workerStatusFields } from '../fields.ts'

/** The worker's HTTP API of 7e27023. */
export function legacyWorkerRoutes(server: FastifyInstance, node: WorkerNode, status: () => WorkerStatus): void {
  server.register(
    async scope => {
      const worker = node.peerId
      scope.get('/status', async () => workerStatusFields(status()))
      scope.get('/reachability', async () => node.reachability())
      scope.get('/peers', async () => ({ peers: node.introductions() }))
      scope.get('/auctions', async () => ({ worker, auctions: node.auctions() }))
      scope.get('/wallet/peers', async () => ({ worker, coordinators: node.coordinatorAccounts().map(accountFields) }))
    },
    { prefix: '/v1' }
  )
}
