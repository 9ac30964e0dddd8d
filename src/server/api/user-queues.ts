import { Socket } from 'node:net'
import type { Readable } from 'node:stream'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { Limiter } from '../../limits/limiter.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { OWNER } from '../service/people.ts'

/** Questions of one user that are answered at a time, and commands that are carried out; the others wait. */
const AT_ONCE = LIMITS.concurrentRequests
/** Of commands with longer bodies one is carried out: such a body is in memory several times, bytes. */
const LONG_BODY_BYTES = 1024 * 1024
/** Most that wait in one queue: as many as a user has connections. Those whose clients have gone stay in it too. */
const MOST_WAITING = LIMITS.queuedRequests

/**
 * Lets requests of one user wait for each other: their bodies and answers are in memory, and many at a time would fill
 * it. A slow reader keeps its place until it has read all. What comes or goes as a stream keeps no other waiting.
 */
export function queueRequests(server: FastifyInstance): void {
  const [reads, writes, largeWrites] = [new Limiter(AT_ONCE), new Limiter(AT_ONCE), new Limiter(1)]
  const ends = new WeakMap<FastifyRequest, () => void>()
  const works = new WeakMap<FastifyRequest, unknown>()
  server.addHook('onRoute', route => {
    const { handler } = route
    route.handler = function (request, reply) {
      // its place was given back when its client went, so nothing would count it
      if (ends.has(request) && reply.raw.destroyed) throw clientGone()
      works.set(request, handler.call(this, request, reply))
      return works.get(request)
    }
  })
  server.addHook('preParsing', async (request, { raw }) => {
    const { id } = (request.user as FastifyRequest['user'] | undefined) ?? { id: OWNER }
    if (id === OWNER || request.routeOptions.config.isStream === true) return
    // a command may wait for an image for minutes
    const isLong = longestBody(request) > LONG_BODY_BYTES
    const limiter = isLong ? largeWrites : request.method === 'GET' ? reads : writes
    const { socket } = request.raw
    const { timeout = 0 } = socket
    // nothing is read meanwhile, so the client is not to blame for the silence
    if (socket instanceof Socket) socket.setTimeout(0)
    const end = await placeIn(limiter, id)
    if (raw.destroyed) {
      end()
      throw clientGone()
    }
    ends.set(request, end)
    // a command goes on when its client has gone, with its body in memory
    raw.once('close', () => void Promise.allSettled([works.get(request)]).then(end))
    if (socket instanceof Socket) socket.setTimeout(timeout)
  })
  server.addHook('onSend', async (request, _reply, payload) => {
    if (typeof (payload as Readable | null)?.pipe === 'function') ends.get(request)?.()
  })
}

const clientGone = (): NightshiftError => new NightshiftError('NS_E_ABORTED', 'the client has gone')

/** Waits for a place in a queue, and returns what gives it back. */
async function placeIn(limiter: Limiter, user: string): Promise<() => void> {
  if (limiter.waiting(user) >= MOST_WAITING)
    throw new NightshiftError('NS_E_TOO_OFTEN', `${MOST_WAITING} requests of this user wait already`, {
      remedy: 'ask again when the earlier ones are answered'
    })
  const release = await limiter.acquire({ scope: user })
  // not at once: hundreds of requests that came together would be answered before anything else runs
  return () => void setImmediate(release)
}

/** Bytes of a body that has still to be read, at the most. */
function longestBody({ headers, routeOptions }: FastifyRequest): number {
  return headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : routeOptions.bodyLimit
}

/**
 * Lets what is read for one user wait for the rest of it: lists of very many files are in memory as long as somebody
 * reads them, however slowly.
 */
export class ReadQueues {
  readonly #limiter: Limiter

  constructor(atOnce: number) {
    this.#limiter = new Limiter(atOnce)
  }

  async *of<T>(user: string, items: () => AsyncIterable<T>): AsyncGenerator<T> {
    const end = await placeIn(this.#limiter, user)
    try {
      yield* items()
    } finally {
      end()
    }
  }

  async whole<T>(user: string, read: () => Promise<T>): Promise<T> {
    const end = await placeIn(this.#limiter, user)
    return await read().finally(end)
  }
}
