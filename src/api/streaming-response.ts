import { Readable } from 'node:stream'
import type { FastifyReply } from 'fastify'
import { raceTimeout } from '../util/deadline.ts'

/** Maximum silence on a streaming response. */
export const STREAM_HEARTBEAT_MS = 15_000

/** Server-sent events or NDJSON. `beat` is a heartbeat that readers ignore. */
const FORMATS = {
  events: { type: 'text/event-stream', beat: ': still here\n\n' },
  lines: { type: 'application/x-ndjson', beat: '\n' }
} as const
export type FeedFormat = keyof typeof FORMATS

/** Streams items to the client as they arrive. */
export async function sendStreaming<T>(
  reply: FastifyReply,
  format: FeedFormat,
  items: AsyncIterable<T>,
  text: (item: T) => string | Uint8Array = item => `${JSON.stringify(item)}\n`
): Promise<FastifyReply> {
  const { type, beat } = FORMATS[format]
  // Disable nginx's response buffering.
  return await reply
    .headers({ 'content-type': type, 'x-accel-buffering': 'no' })
    .send(streamingResponse(items, text, beat))
}

/**
 * Streams items, with a heartbeat at the start and whenever idle. That lets the client detect a dead connection and
 * stops proxies from timing out.
 */
export function streamingResponse<T>(
  items: AsyncIterable<T>,
  text: (item: T) => string | Uint8Array,
  beat: string
): Readable {
  return Readable.from(withHeartbeats(items, text, beat))
}

async function* withHeartbeats<T>(
  items: AsyncIterable<T>,
  text: (item: T) => string | Uint8Array,
  beat: string
): AsyncGenerator<string | Uint8Array> {
  const iterator: AsyncIterator<T, unknown> = items[Symbol.asyncIterator]()
  try {
    // Flushes the headers.
    yield beat
    for (;;) {
      const next = iterator.next()
      const settled = next.then(() => true)
      while (!(await raceTimeout(settled, STREAM_HEARTBEAT_MS, false))) yield beat
      const result = await next
      if (result.done === true) return
      yield text(result.value)
    }
  } finally {
    await iterator.return?.()
  }
}
