import type { Socket } from 'node:net'
import type { FastifyReply } from 'fastify'
import { asNightshiftError, type ErrorCode, errorView, NightshiftError } from '../model/errors.ts'

const STATUS: Partial<Record<ErrorCode, number>> = {
  NS_E_JOB_UNKNOWN: 404,
  NS_E_BLOCK_UNKNOWN: 404,
  NS_E_BLOB_MISSING: 404,
  NS_E_USER_UNKNOWN: 404,
  NS_E_KEY_UNKNOWN: 404,
  NS_E_UNAUTHORIZED: 401,
  NS_E_FORBIDDEN: 403,
  NS_E_JOB_STATE: 400,
  NS_E_BLOCK_EXISTS: 409,
  NS_E_CHUNK_CONFLICT: 409,
  NS_E_TOO_LARGE: 413,
  NS_E_TOO_OFTEN: 429,
  NS_E_INTERNAL: 500,
  NS_E_DATA_CORRUPT: 500,
  NS_E_DISK: 507
}

/** ByteNite's (gRPC) error codes, by HTTP status. */
const GRPC_CODES: Readonly<Record<number, number>> = { 400: 3, 401: 16, 403: 7, 404: 5, 413: 11, 429: 8, 500: 13 }

/** The body of every error response: ByteNite's fields, plus our stable code and remedy in `error`. */
export function errorBody(error: NightshiftError, status: number): object {
  return { code: GRPC_CODES[status] ?? 2, message: error.message, details: [], error: errorView(error) }
}

export async function sendError(error: NightshiftError, reply: FastifyReply): Promise<void> {
  const status = STATUS[error.code] ?? 400
  await reply.status(status).send(errorBody(error, status))
}

export function fromHttp(error: unknown): NightshiftError {
  const { statusCode, code, message, cause } = error as Partial<Error> & { statusCode?: number; code?: string }
  if (error instanceof NightshiftError) return error
  // An upload aborted by the client is not an internal error.
  if ((code === 'ABORT_ERR' && cause instanceof NightshiftError) || (code === 'ECONNRESET' && message === 'aborted'))
    return new NightshiftError('NS_E_ABORTED', 'the request was aborted')
  if (code === 'FST_ERR_CTP_BODY_TOO_LARGE')
    return new NightshiftError('NS_E_TOO_LARGE', 'the request body is too large')
  if (statusCode === 429)
    return new NightshiftError('NS_E_TOO_OFTEN', 'rate limit exceeded: too many requests per minute')
  if (statusCode !== undefined && statusCode < 500)
    return new NightshiftError('NS_E_USAGE', `the request is not valid: ${message ?? ''}`)
  return asNightshiftError(error)
}

const CONNECTION_ERRORS: Readonly<Record<string, readonly [status: string, why: string]>> = {
  ERR_HTTP_REQUEST_TIMEOUT: ['408 Request Timeout', 'it timed out'],
  HPE_HEADER_OVERFLOW: ['431 Request Header Fields Too Large', 'its headers are too long']
}

/** Time for a client to read the error before its socket is destroyed. */
const LINGER_MS = 2000

/** Malformed HTTP never reaches Fastify, so the response is written directly to the socket. */
export function rejectMalformedRequest({ code = '' }: Error & { readonly code?: string }, socket: Socket): void {
  // A failed or unstarted TLS session cannot carry a response, and would buffer all further input.
  const isOfHttp = code.startsWith('HPE_') || code in CONNECTION_ERRORS
  if (!isOfHttp || socket.destroyed || !socket.writable) {
    socket.destroy()
    return
  }
  const [status, why] = CONNECTION_ERRORS[code] ?? ['400 Bad Request', 'it cannot be read']
  const body = JSON.stringify(
    errorBody(new NightshiftError('NS_E_USAGE', `the request is not valid HTTP: ${why}`), Number(status.slice(0, 3)))
  )
  socket.end(
    `HTTP/1.1 ${status}\r\ncontent-type: application/json\r\ncontent-length: ` +
      `${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n${body}`
  )
  // The socket is no longer read, so its EOF would go unnoticed.
  const linger = setTimeout(() => socket.destroy(), LINGER_MS)
  socket.once('close', () => clearTimeout(linger))
  // Node reports only the first error, and a TLS error may follow.
  socket.once('error', () => socket.destroy())
}
