import type { Connection, Libp2p } from '@libp2p/interface'
import type { Static, TSchema } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { Buffer } from '#buffer'
import { deadline } from '../util/deadline.ts'
import { tryParseJson } from '../util/json.ts'
import type { Logger } from '../util/logger.ts'
import { PeerFault } from './peer-faults.ts'
import { finish, framed, StreamReader, toError, write } from './stream-io.ts'

/** A protocol with one length-prefixed JSON request and response per stream. */
export interface JsonProtocol<Q extends TSchema, A extends TSchema> {
  readonly name: string
  readonly request: Q
  readonly response: A
  readonly requestBytes: number
  readonly responseBytes: number
  /** timeout for the whole exchange */
  readonly responseTimeoutMs: number
  /** concurrent streams per peer */
  readonly maxStreams: number
}

/** Registers a request handler. If it throws, the stream is aborted without a response. */
export async function serveJsonRequests<Q extends TSchema, A extends TSchema>(
  node: Libp2p,
  { name, request: schema, requestBytes, responseTimeoutMs, maxStreams }: JsonProtocol<Q, A>,
  log: Logger,
  respond: (request: Static<Q>, connection: Connection) => Promise<Static<A>>
): Promise<void> {
  await node.handle(
    name,
    async (stream, connection) => {
      try {
        const signal = deadline(responseTimeoutMs)
        const request = await receive(new StreamReader(stream, requestBytes), schema, requestBytes, signal)
        await write(stream, asJson(await respond(request, connection)), signal)
        await finish(stream, signal)
      } catch (error) {
        const why = toError(error)
        log.debug(
          { peer: connection.remotePeer.toString(), protocol: name, why: why.message },
          'failed to respond to a peer'
        )
        stream.abort(why)
      }
    },
    { maxInboundStreams: maxStreams, maxOutboundStreams: maxStreams, runOnLimitedConnection: true }
  )
}

/** Sends a request. Rejects on timeout or an invalid response. */
export async function sendJsonRequest<Q extends TSchema, A extends TSchema>(
  connection: Connection,
  { name, response: schema, responseBytes, responseTimeoutMs, maxStreams }: JsonProtocol<Q, A>,
  request: Static<Q>,
  parent: AbortSignal
): Promise<Static<A>> {
  const signal = deadline(responseTimeoutMs, parent)
  const stream = await connection.newStream(name, {
    signal,
    maxOutboundStreams: maxStreams,
    runOnLimitedConnection: true
  })
  try {
    // Attach the reader before sending, or early data may be lost.
    const reader = new StreamReader(stream, responseBytes)
    await write(stream, asJson(request), signal)
    const response = await receive(reader, schema, responseBytes, signal)
    await finish(stream, signal)
    return response
  } catch (error) {
    stream.abort(toError(error))
    throw toError(error)
  }
}

function asJson(message: unknown) {
  return framed(Buffer.from(JSON.stringify(message)))
}

async function receive<T extends TSchema>(
  reader: StreamReader,
  schema: T,
  maxBytes: number,
  signal: AbortSignal
): Promise<Static<T>> {
  const bytes = await reader.readMessage(maxBytes, signal)
  return parseMessage(Buffer.from(bytes ?? []).toString('utf8'), schema)
}

/**
 * Parses and validates a request or response.
 * @throws PeerFault
 */
export function parseMessage<T extends TSchema>(text: string, schema: T): Static<T> {
  const message = tryParseJson(text)
  if (Value.Check(schema, message)) return message
  throw new PeerFault('MESSAGE_INVALID', 'the message does not match its schema')
}
