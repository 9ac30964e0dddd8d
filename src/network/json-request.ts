import type { Connection, Libp2p } from '@libp2p/interface'
import type { Static, TSchema } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { deadline } from '../util/deadline.ts'
import { tryParseJson } from '../util/json.ts'
import type { Logger } from '../util/logger.ts'
import { PeerFault } from './peer-faults.ts'
import { finish, framed, StreamReader, toError, write } from './stream-io.ts'

/** A protocol with one length-prefixed JSON request and response per stream. */
export interface JsonProtocol<Q extends TSchema, A extends TSchema> {
  readonly name: string
  readonly question: Q
  readonly answer: A
  readonly questionBytes: number
  readonly answerBytes: number
  /** timeout for the whole exchange */
  readonly answerMs: number
  /** concurrent streams per peer */
  readonly atOnce: number
}

/** Registers a request handler. If it throws, the stream is aborted without a response. */
export async function serveJsonRequests<Q extends TSchema, A extends TSchema>(
  node: Libp2p,
  { name, question, questionBytes, answerMs, atOnce }: JsonProtocol<Q, A>,
  log: Logger,
  answer: (question: Static<Q>, connection: Connection) => Promise<Static<A>>
): Promise<void> {
  await node.handle(
    name,
    async (stream, connection) => {
      try {
        const signal = deadline(answerMs)
        const request = await receive(new StreamReader(stream, questionBytes), question, questionBytes, signal)
        await write(stream, asJson(await answer(request, connection)), signal)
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
    { maxInboundStreams: atOnce, maxOutboundStreams: atOnce, runOnLimitedConnection: true }
  )
}

/** Sends a request. Rejects on timeout or an invalid response. */
export async function sendJsonRequest<Q extends TSchema, A extends TSchema>(
  connection: Connection,
  { name, answer, answerBytes, answerMs, atOnce }: JsonProtocol<Q, A>,
  question: Static<Q>,
  parent: AbortSignal
): Promise<Static<A>> {
  const signal = deadline(answerMs, parent)
  const stream = await connection.newStream(name, { signal, maxOutboundStreams: atOnce, runOnLimitedConnection: true })
  try {
    // Attach the reader before sending, or early data may be lost.
    const reader = new StreamReader(stream, answerBytes)
    await write(stream, asJson(question), signal)
    const response = await receive(reader, answer, answerBytes, signal)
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
