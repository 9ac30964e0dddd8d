import { Socket } from 'node:net'
import type { Readable } from 'node:stream'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { Limiter } from '../util/limits/limiter.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { OWNER } from '../service/users.ts'

/** Concurrent requests per user, counted separately for reads and writes. */
const MAX_CONCURRENT = LIMITS.concurrentRequests
/** Writes with larger bodies run one at a time, since a body is copied several times. */
const LONG_BODY_BYTES = 1024 * 1024
/** Queue length, equal to a user's connection limit. Requests of disconnected clients still count. */
const MAX_QUEUED = LIMITS.queuedRequests

/**
 * Limits each user's concurrent requests, to bound the memory for bodies and responses. A slow reader holds its permit
 * until it has read everything. Streamed requests and responses hold none.
 */
export function queueRequests(server: FastifyInstance): void {
  const [reads, writes, largeWrites] = [new Limiter(MAX_CONCURRENT), new Limiter(MAX_CONCURRENT), new Limiter(1)]
  const releases = new WeakMap<FastifyRequest, () => void>()
  const handlerResults = new WeakMap<FastifyRequest, unknown>()
  server.addHook('onRoute', route => {
    const { handler } = route
    route.handler = function (request, reply) {
      // The permit was released on disconnect, so the handler would run outside the limit.
      if (releases.has(request) && reply.raw.destroyed) throw clientGone()
      handlerResults.set(request, handler.call(this, request, reply))
      return handlerResults.get(request)
    }
  })
  server.addHook('preParsing', async (request, { raw }) => {
    const { id } = (request.user as FastifyRequest['user'] | undefined) ?? { id: OWNER }
    if (id === OWNER || request.routeOptions.config.isStream === true) return
    // Reads have their own queue, since a write may wait minutes for an image.
    const isLong = maxBodyBytes(request) > LONG_BODY_BYTES
    const limiter = isLong ? largeWrites : request.method === 'GET' ? reads : writes
    const { socket } = request.raw
    const { timeout = 0 } = socket
    // Suspend the idle timeout: the socket is not read while queued.
    if (socket instanceof Socket) socket.setTimeout(0)
    const end = await acquirePermit(limiter, id)
    if (raw.destroyed) {
      end()
      throw clientGone()
    }
    releases.set(request, end)
    // A handler keeps running after a disconnect, and retains the body.
    raw.once('close', () => void Promise.allSettled([handlerResults.get(request)]).then(end))
    if (socket instanceof Socket) socket.setTimeout(timeout)
  })
  server.addHook('onSend', async (request, _reply, payload) => {
    if (typeof (payload as Readable | null)?.pipe === 'function') releases.get(request)?.()
  })
}

const clientGone = (): NightshiftError => new NightshiftError('NS_E_ABORTED', 'the client disconnected')

/** Waits for a permit and returns its release function. */
async function acquirePermit(limiter: Limiter, user: string): Promise<() => void> {
  if (limiter.waiting(user) >= MAX_QUEUED)
    throw new NightshiftError('NS_E_TOO_OFTEN', `${MAX_QUEUED} requests of this user are already queued`, {
      remedy: 'retry once earlier requests have completed'
    })
  const release = await limiter.acquire({ scope: user })
  // Deferred, or a burst of hundreds of requests would starve the event loop.
  return () => void setImmediate(release)
}

/** Upper bound on the size of the unread body. */
function maxBodyBytes({ headers, routeOptions }: FastifyRequest): number {
  return headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : routeOptions.bodyLimit
}

/** Limits each user's concurrent large reads. A long file list stays in memory until the client has read it. */
export class ReadQueues {
  readonly #limiter: Limiter

  constructor(concurrency: number) {
    this.#limiter = new Limiter(concurrency)
  }

  async *of<T>(user: string, items: () => AsyncIterable<T>): AsyncGenerator<T> {
    const end = await acquirePermit(this.#limiter, user)
    try {
      yield* items()
    } finally {
      end()
    }
  }

  async whole<T>(user: string, read: () => Promise<T>): Promise<T> {
    const end = await acquirePermit(this.#limiter, user)
    return await read().finally(end)
  }
}
