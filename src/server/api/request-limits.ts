import { once } from 'node:events'
import { type IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import { finished, Readable } from 'node:stream'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { readInTurns } from './read-turns.ts'

/** Longest silence in the middle of a request's body, milliseconds. An answer may take as long as it takes. */
const BODY_SILENCE_MS = 60_000

/** Connections on which a request waits for the answer to the one before it. */
const waiting = new WeakSet<Socket>()

/**
 * Begins a request when the one before it on the same connection is answered. Node would begin all at once, and would
 * not say to those that wait when their connection closes: what answers them would stay open.
 */
export async function answerInOrder({ raw: { socket } }: FastifyRequest, { raw }: FastifyReply): Promise<void> {
  if (!(socket instanceof Socket) || (raw.socket !== null && !socket.destroyed)) return
  if (waiting.has(socket) || socket.destroyed) {
    socket.destroy()
    throw new NightshiftError('NS_E_USAGE', 'this connection has ended, or more than one request waits on it')
  }
  waiting.add(socket)
  await once(raw, 'socket')
  waiting.delete(socket)
}

/** Node shows only the first thousand, but obeys all: the limits for long bodies would not see a length behind them. */
export async function requireFewHeaders({ raw: { rawHeaders } }: FastifyRequest): Promise<void> {
  if (rawHeaders.length > 2 * LIMITS.requestHeaders)
    throw new NightshiftError('NS_E_TOO_LARGE', 'the request has too many headers', {
      remedy: `send at most ${LIMITS.requestHeaders}`
    })
}

/** HTTP/1.0 knows no such header, and health checks of proxies still speak it. */
export async function requireHost({ raw: { httpVersion, headers } }: FastifyRequest): Promise<void> {
  if (httpVersion === '1.1' && headers.host === undefined)
    throw new NightshiftError('NS_E_USAGE', 'the request is not valid HTTP: it names no host', {
      remedy: 'send the header Host'
    })
}

/** Answers that one connection may have open. Two are allowed, and the end of others may not have been told yet. */
const MOST_OPEN = 8
const openAnswers = new WeakMap<Socket, { count: number }>()

/** What Node reads the requests of a connection with. An answer of -1 makes it stop. */
interface Parsed {
  readonly parser?: { onIncoming: () => number } | null
}

/**
 * An answer that ends its connection when too many are open there. Node refuses some requests before any hook sees
 * them, and would keep the thousands that fit into one read, with megabytes of memory, for a client that takes nothing.
 */
export class CountedAnswer<Request extends IncomingMessage = IncomingMessage> extends ServerResponse<Request> {
  constructor(...made: [Request]) {
    super(...made)
    const socket: Socket & Parsed = this.req.socket
    const open = openAnswers.get(socket) ?? { count: 0 }
    openAnswers.set(socket, open)
    this.once('finish', () => {
      open.count--
      // Node calls this next, where the answer is the last of its connection
      socket.destroySoon = this.req.complete ? () => endGently(socket) : Socket.prototype.destroySoon.bind(socket)
      // the rest of its body is dropped as fast as it comes
      if (!this.req.complete && socket instanceof Socket) readInTurns(socket)
    })
    if (++open.count <= MOST_OPEN && !socket.writableEnded) return
    // it would go on to the end of what was read, on hundreds of connections before the first is closed
    if (socket.parser) socket.parser.onIncoming = () => -1
    socket.destroy()
  }
}

/** Time for a client to fetch what the system still has for it, after the end of its connection, milliseconds. */
const REST_MS = 600_000

/** Leaves it to the client to close: a socket that is destroyed is reset, and the rest of a long answer is lost. */
function endGently(socket: Socket): void {
  socket.end().setTimeout(REST_MS)
}

/** For a connection whose time for silence is over. */
export function endSilent(socket: Socket): void {
  if (openAnswers.get(socket)?.count === 0 && !socket.writableEnded) endGently(socket)
  else socket.destroy()
}

/** Ends the stream behind the answer to a HEAD request, which has no content. The framework would read all of it. */
export async function endWithHead({ method }: FastifyRequest, { raw }: FastifyReply, payload: unknown): Promise<void> {
  if (method === 'HEAD' && payload instanceof Readable) finished(raw, () => payload.destroy())
}

/** Ends the connection of a client that stops in the middle of what it sends. */
export async function endSilentBody({ raw }: FastifyRequest): Promise<void> {
  const { headers, socket } = raw
  if (headers['transfer-encoding'] === undefined && Number(headers['content-length'] ?? 0) === 0) return
  // a request from inside this process comes without a connection
  if (!(socket instanceof Socket)) return
  socket.setTimeout(BODY_SILENCE_MS)
  raw.once('end', () => socket.setTimeout(0))
}
