import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { createWorkerApi } from '../../src/api/worker.ts'
import { startCoordinator } from '../../src/node/coordinator-node.ts'
import { startWorker } from '../../src/node/worker-node.ts'
import type { WorkerNode } from '../../src/node/worker-handle.ts'
import { createLogger } from '../../src/util/logger.ts'
import { sendRequest, renewed, requestOf, routesOf, type Served, TOKEN } from './http-requests.ts'
import type { Target } from './run.ts'

/** Requests between restarts. Persisted state carries over. */
const REQUESTS_PER_START = 500
const MAX_PAUSE_MS = 366 * 86_400_000
/** Fraction of drain requests that are sent, since draining lasts until the next restart. */
const DRAIN_PROBABILITY = 0.02
const COMMON = { listen: ['/ip4/127.0.0.1/tcp/0'], mdns: false, profile: 'local', log: createLogger('silent') } as const

interface Rig extends Served {
  readonly node: WorkerNode
  readonly close: () => Promise<void>
}

/** Starts a connected worker without sandboxes, which its API does not need. */
async function openRig(dataDir: string, peers: readonly string[]): Promise<Rig> {
  const node = await startWorker({
    ...COMMON,
    dataDir,
    peers,
    sandboxes: new Map(),
    allowProcessIsolation: true,
    ownerSettings: { profile: 'always' }
  })
  for (let i = 0; i < 200 && !node.status().coordinators.some(({ admitted }) => admitted); i++) await delay(50)
  const server = createWorkerApi(node, COMMON.log, TOKEN)
  await server.ready()
  return {
    node,
    server,
    names: {},
    routes: routesOf(server, 9),
    queries: [{}, {}, { limit: '10' }],
    samples: { 'POST /v1/owner/pause': { forMs: 60_000, release: true } },
    close: async () => {
      await server.close()
      await node.close({ drain: false })
    }
  }
}

/** Checks the invariants of every status response. */
function checkStatus(what: string, body: string): void {
  const { role, state, until, uptimeMs } = JSON.parse(body) as {
    role?: unknown
    state?: unknown
    until?: unknown
    uptimeMs?: unknown
  }
  const ends = until === undefined || (typeof until === 'number' && until <= Date.now() + MAX_PAUSE_MS)
  if (role !== 'worker' || typeof state !== 'string' || typeof uptimeMs !== 'number' || !ends)
    throw new Error(`${what} was answered in another shape: ${body.slice(0, 500)}`)
}

function checkResponse(what: string, path: string, body: string): void {
  if (path === '/v1/computing/status' || /^\/v1\/owner\/(pause|resume|finish|drain)$/.test(path))
    checkStatus(what, body)
  else if (path === '/metrics') {
    // Only Node's own metrics may be NaN.
    const odd = body
      .split('\n')
      .find(line => !/^(|#.*|nightshift_\w+(\{.*\})? (-?\d[\d.e+-]*|\+Inf)|nightshift_nodejs_\w+ Nan)$/.test(line))
    if (odd !== undefined) throw new Error(`${what} has a line that is no figure: ${odd}`)
  } else if (path.startsWith('/v1/') && typeof JSON.parse(body) !== 'object')
    throw new Error(`${what} was answered in another shape: ${body.slice(0, 500)}`)
}

/** Fuzzes bodies, queries and headers on every route of a real worker. */
export async function workerHttp(): Promise<Target> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-fuzz-'))
  const coordinator = await startCoordinator({
    ...COMMON,
    dataDir: join(dir, 'coordinator'),
    peers: [],
    openingBalance: '1000',
    trusted: [],
    admit: 'anyone'
  })
  const rigs = await renewed(async () => await openRig(join(dir, 'worker'), coordinator.addresses), REQUESTS_PER_START)
  return {
    name: 'requests to a worker over HTTP',
    every: 7,
    feed: async dice => {
      const rig = await rigs.next()
      const request = requestOf(dice, rig)
      const [path = ''] = request.url.split('?')
      if (path === '/v1/owner/drain' && !dice.chance(DRAIN_PROBABILITY)) return false
      const { what, taken, body } = await sendRequest(rig.server, request)
      if (taken && (request.method as string) !== 'HEAD') checkResponse(what, path, body)
      return taken
    },
    close: async () => {
      await rigs.close()
      await coordinator.close()
      await rm(dir, { recursive: true, force: true })
    }
  }
}
