import { Readable } from 'node:stream'
import type { FastifyReply } from 'fastify'

const MAX_LIMIT = 10_000

/** 7e27023 clamped a `limit` parameter instead of rejecting it. */
export const limitOf = (given: string | number | undefined, fallback: number): number =>
  Math.min(MAX_LIMIT, Number(given) || fallback)

/** Streams a line per item. Unlike today's streams it has no keep-alive lines, which older readers do not expect. */
export async function streamLines<T>(
  reply: FastifyReply,
  items: AsyncIterable<T>,
  format: (item: T) => string,
  type = 'application/x-ndjson'
): Promise<FastifyReply> {
  const lines = async function* (): AsyncGenerator<string> {
    for await (const item of items) yield `${format(item)}\n`
  }
  return await reply.type(type).send(Readable.from(lines()))
}
