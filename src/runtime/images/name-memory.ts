import type { Writable } from 'node:stream'
import { Limiter } from '../../limits/limiter.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { HEAP_BYTES } from '../../util/heap.ts'

/** For all images that this process checks or unpacks. The largest that is allowed needs three quarters of it. */
const MOST_BYTES = Math.min(LIMITS.imageMemoryBytes, HEAP_BYTES / 2)
/** What a file or folder takes in memory beside its name. */
const ENTRY_BYTES = 256
/** One unusual character makes all of a text take so much. */
const CHARACTER_BYTES = 2

/**
 * To be told of each file or folder that stays in memory, with the characters of its names.
 * @throws when its work has to stop
 */
export type KeepName = (characters: number) => void

type Stop = (error: NightshiftError) => void

const memory = new Limiter<Stop>()

/**
 * Runs work that has the names of an image in memory. Any number of hosts can send one at once, and in a line they
 * would keep all others waiting: so where memory is short, the work that takes most is stopped.
 * @param from its host, where that can have many such works at once: they count together
 * @throws NS_E_IMAGE for the one that is stopped
 */
export async function withNameMemory<T>(
  signal: AbortSignal,
  work: (keep: KeepName, signal: AbortSignal) => Promise<T>,
  from: string | symbol = Symbol()
): Promise<T> {
  const stopped = new AbortController()
  const stop: Stop = error => stopped.abort(error)
  let bytes = 0
  let hasEnded = false
  const until = AbortSignal.any([signal, stopped.signal])
  const keep: KeepName = characters => {
    until.throwIfAborted()
    bytes += ENTRY_BYTES + characters * CHARACTER_BYTES
    // a stream may still read after its work has ended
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

/** Counts what a stream takes among that memory until it closes. Where it takes most, it ends with NS_E_IMAGE. */
export function countStreamMemory(stream: Writable, bytes: number): void {
  const stop: Stop = error => stream.destroy(error)
  stream.once('close', () => memory.release(stop))
  hold(stop, Symbol(), bytes)
}

function hold(holder: Stop, scope: string | symbol, bytes: number): void {
  memory.hold(holder, scope, bytes)
  for (const stop of memory.evict(MOST_BYTES, 'largest'))
    stop(
      new NightshiftError('NS_E_IMAGE', 'the image has more files than this machine has memory for at the moment', {
        remedy: 'try again later, or build the image with fewer files'
      })
    )
}
