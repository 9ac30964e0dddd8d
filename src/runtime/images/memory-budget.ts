import type { Writable } from 'node:stream'
import { Limiter } from '../../util/limits/limiter.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { HEAP_BYTES } from '../../util/heap.ts'

/** Process-wide budget for verifying and unpacking images. The largest allowed image needs 75% of it. */
const MAX_BYTES = Math.min(LIMITS.imageMemoryBytes, HEAP_BYTES / 2)
/** Memory per entry, excluding its name. */
const ENTRY_BYTES = 256
/** One non-Latin-1 character makes V8 store a whole string as UTF-16. */
const CHARACTER_BYTES = 2

/**
 * Charges one retained entry and the length of its paths to the budget.
 * @throws if the operation was aborted or evicted
 */
export type ChargeImageEntry = (characters: number) => void

type Stop = (error: NightshiftError) => void

const memory = new Limiter<Stop>()

/**
 * Runs an operation that holds an image's entries in memory. Many hosts can send images concurrently, and a queue
 * would let them block everyone else, so under pressure the largest consumer is aborted instead.
 * @param from originating host; its concurrent operations are counted together
 * @throws NS_E_IMAGE if evicted
 */
export async function withImageMemoryBudget<T>(
  signal: AbortSignal,
  work: (keep: ChargeImageEntry, signal: AbortSignal) => Promise<T>,
  from: string | symbol = Symbol()
): Promise<T> {
  const stopped = new AbortController()
  const stop: Stop = error => stopped.abort(error)
  let bytes = 0
  let hasEnded = false
  const until = AbortSignal.any([signal, stopped.signal])
  const keep: ChargeImageEntry = characters => {
    until.throwIfAborted()
    bytes += ENTRY_BYTES + characters * CHARACTER_BYTES
    // A stream may still be reading after the operation has ended.
    if (!hasEnded) hold(stop, from, bytes)
    until.throwIfAborted()
  }
  try {
    return await work(keep, until)
  } catch (error) {
    stopped.signal.throwIfAborted()
    throw error
  } finally {
    hasEnded = true
    memory.release(stop)
  }
}

/** Charges a stream to the budget until it closes. Eviction destroys it with NS_E_IMAGE. */
export function countStreamMemory(stream: Writable, bytes: number): void {
  const stop: Stop = error => stream.destroy(error)
  stream.once('close', () => memory.release(stop))
  hold(stop, Symbol(), bytes)
}

function hold(holder: Stop, scope: string | symbol, bytes: number): void {
  memory.hold(holder, scope, bytes)
  for (const stop of memory.evict(MAX_BYTES, 'largest'))
    stop(
      new NightshiftError('NS_E_IMAGE', 'the image has more files than this machine has memory for at the moment', {
        remedy: 'try again later, or build the image with fewer files'
      })
    )
}
