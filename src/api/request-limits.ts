import { once } from 'node:events'
import { type IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import { finished, Readable } from 'node:stream'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { timeSliceReads } from './read-scheduler.ts'

/** Idle timeout while receiving a body. Responses have none. */
const BODY_IDLE_TIMEOUT_MS = 60_000

/** Connections with a queued pipelined request. */
const waiting = new WeakSet<Socket>()

/**
 * Serializes pipelined requests. Node would start them all at once and not notify the queued ones when the connection
 * closes, which leaks their handlers.
 */
export async function serializePipelined({ raw: { socket } }: FastifyRequest, { raw }: FastifyReply): Promise<void> {
  if (!(socket instanceof Socket) || (raw.socket !== null && !socket.destroyed)) return
  if (waiting.has(socket) || socket.destroyed) {
    socket.destroy()
    throw new NightshiftError('NS_E_USAGE', 'this connection has ended, or more than one request waits on it')
  }
  waiting.add(socket)
  await once(raw, 'socket')
  waiting.delete(socket)
}

/** Node exposes only the first 1,000 headers but honours all, so a later Content-Length would evade body limits. */
export async function limitHeaderCount({ raw: { rawHeaders } }: FastifyRequest): Promise<void> {
  if (rawHeaders.length > 2 * LIMITS.requestHeaders)
    throw new NightshiftError('NS_E_TOO_LARGE', 'the request has too many headers', {
      remedy: `send at most ${LIMITS.requestHeaders}`
    })
}

/** HTTP/1.0 is exempt: it has no Host header, and proxy health checks still use it. */
export async function requireHost({ raw: { httpVersion, headers } }: FastifyRequest): Promise<void> {
  if (httpVersion === '1.1' && headers.host === undefined)
    throw new NightshiftError('NS_E_USAGE', 'the request is not valid HTTP: it names no host', {
      remedy: 'send the header Host'
    })
}

/** Per connection. Two are allowed; the rest is slack for finish events that have not fired yet. */
const MAX_PENDING_RESPONSES = 8
const pendingResponses = new WeakMap<Socket, { count: number }>()

/** Node's internal HTTP parser. It stops when `onIncoming` returns -1. */
interface Parsed {
  readonly parser?: { onIncoming: () => number } | null
}

/**
 * A response that closes its connection if too many are pending there. Node rejects some requests before any hook
 * runs, and would buffer thousands of responses (megabytes) for a client that never reads.
 */
export class CountedResponse<Request extends IncomingMessage = IncomingMessage> extends ServerResponse<Request> {
  constructor(...made: [Request]) {
    super(...made)
    const socket: Socket & Parsed = this.req.socket
    const open = pendingResponses.getOrInsertComputed(socket, () => ({ count: 0 }))
    this.once('finish', () => {
      open.count--
      // Node calls this next if the response is the connection's last.
      socket.destroySoon = this.req.complete ? () => halfClose(socket) : Socket.prototype.destroySoon.bind(socket)
      // The rest of the body is discarded without backpressure.
      if (!this.req.complete && socket instanceof Socket) timeSliceReads(socket)
    })
    if (++open.count <= MAX_PENDING_RESPONSES && !socket.writableEnded) return
    // Otherwise the parser finishes its buffer, on hundreds of connections before the first one closes.
    if (socket.parser) socket.parser.onIncoming = () => -1
    socket.destroy()
  }
}

/** Time for a client to drain the kernel's send buffer after a half-close. */
const DRAIN_TIMEOUT_MS = 600_000

/** Half-closes the socket. Destroying it would send a reset and truncate a long response. */
function halfClose(socket: Socket): void {
  socket.end().setTimeout(DRAIN_TIMEOUT_MS)
}

export function closeIdleSocket(socket: Socket): void {
  if (pendingResponses.get(socket)?.count === 0 && !socket.writableEnded) halfClose(socket)
  else socket.destroy()
}

/** Destroys the payload stream of a HEAD response, which Fastify would otherwise read to the end. */
export async function discardHeadPayload(
  { method }: FastifyRequest,
  { raw }: FastifyReply,
  payload: unknown
): Promise<void> {
  if (method === 'HEAD' && payload instanceof Readable) finished(raw, () => payload.destroy())
}

/** Times out a client that stalls mid-body (slowloris). */
export async function setBodyTimeout({ raw }: FastifyRequest): Promise<void> {
  const { headers, socket } = raw
  if (headers['transfer-encoding'] === undefined && Number(headers['content-length'] ?? 0) === 0) return
  // Injected requests have no real socket.
  if (!(socket instanceof Socket)) return
  socket.setTimeout(BODY_IDLE_TIMEOUT_MS)
  raw.once('end', () => socket.setTimeout(0))
}
