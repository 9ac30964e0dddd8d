import { Readable } from 'node:stream'
import type { FastifyReply } from 'fastify'

/** A lasting answer is never silent for longer than this, milliseconds. */
export const BEAT_MS = 15_000

/** Server-sent events, or lines of JSON. `beat` means "still here", and readers skip it. */
const FORMATS = {
  events: { type: 'text/event-stream', beat: ': still here\n\n' },
  lines: { type: 'application/x-ndjson', beat: '\n' }
} as const
export type FeedFormat = keyof typeof FORMATS

/** Sends each item as soon as it comes. */
export async function sendLasting<T>(
  reply: FastifyReply,
  format: FeedFormat,
  items: AsyncIterable<T>,
  text: (item: T) => string | Uint8Array = item => `${JSON.stringify(item)}\n`
): Promise<FastifyReply> {
  const { type, beat } = FORMATS[format]
  // nginx would hold all back until its buffer is full
  return await reply.headers({ 'content-type': type, 'x-accel-buffering': 'no' }).send(lastingAnswer(items, text, beat))
}

/**
 * Sends each item as soon as it comes. At the beginning, and when no item came for a while, it sends `beat`: so the
 * other side can tell a quiet connection from a dead one, and no proxy between them closes it.
 */
export function lastingAnswer<T>(
  items: AsyncIterable<T>,
  text: (item: T) => string | Uint8Array,
  beat: string
): Readable {
  return Readable.from(withBeats(items, text, beat))
}

async function* withBeats<T>(
  items: AsyncIterable<T>,
  text: (item: T) => string | Uint8Array,
  beat: string
): AsyncGenerator<string | Uint8Array> {
  const iterator: AsyncIterator<T, unknown> = items[Symbol.asyncIterator]()
  try {
    // headers leave with the first bytes
    yield beat
    for (;;) {
      const next = iterator.next()
      while (!(await settlesSoon(next))) yield beat
      const result = await next
      if (result.done === true) return
      yield text(result.value)
    }
  } finally {
    await iterator.return?.()
  }
}

/** False when the promise takes longer than a beat. */
async function settlesSoon(promise: Promise<unknown>): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined
  const beat = new Promise<false>(resolve => {
    timer = setTimeout(resolve, BEAT_MS, false)
  })
  try {
    return await Promise.race([promise.then(() => true), beat])
  } finally {
    clearTimeout(timer)
  }
}
