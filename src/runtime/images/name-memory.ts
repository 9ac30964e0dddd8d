import type { Writable } from 'node:stream'
import { NightshiftError } from '../../model/errors.ts'
import { HEAP_BYTES } from '../../util/heap.ts'

/** For all images that this process checks or unpacks. The largest that is allowed needs three quarters of it. */
const MOST_BYTES = Math.min(1024 ** 3, HEAP_BYTES / 2)
/** What a file or folder takes in memory beside its name. */
const ENTRY_BYTES = 256
/** One unusual character makes all of a text take so much. */
const CHARACTER_BYTES = 2

/**
 * To be told of each file or folder that stays in memory, with the characters of its names.
 * @throws when its work has to stop
 */
export type KeepName = (characters: number) => void

interface Holder {
  bytes: number
  /** those with the same one count together */
  readonly from: string | symbol
  readonly stop: (error: NightshiftError) => void
}

const holders = new Set<Holder>()
let allBytes = 0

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
  const own: Holder = { bytes: 0, from, stop: error => stopped.abort(error) }
  const until = AbortSignal.any([signal, stopped.signal])
  const keep: KeepName = characters => {
    until.throwIfAborted()
    take(own, ENTRY_BYTES + characters * CHARACTER_BYTES)
    until.throwIfAborted()
  }
  holders.add(own)
  try {
    return await work(keep, until)
  } catch (error) {
    stopped.signal.throwIfAborted()
    throw error
  } finally {
    release(own)
  }
}

/** Counts what a stream takes among that memory until it closes. Where it takes most, it ends with NS_E_IMAGE. */
export function countStreamMemory(stream: Writable, bytes: number): void {
  const own: Holder = { bytes: 0, from: Symbol(), stop: error => stream.destroy(error) }
  stream.once('close', () => release(own))
  holders.add(own)
  take(own, bytes)
}

function take(holder: Holder, bytes: number): void {
  // a stream may still read after its work has ended
  if (!holders.has(holder)) return
  holder.bytes += bytes
  allBytes += bytes
  while (allBytes > MOST_BYTES) stopLargest()
}

function release(holder: Holder): void {
  if (holders.delete(holder)) allBytes -= holder.bytes
}

function stopLargest(): void {
  const sums = new Map<Holder['from'], number>()
  for (const { from, bytes } of holders) sums.set(from, (sums.get(from) ?? 0) + bytes)
  const sumOf = ({ from }: Holder): number => sums.get(from) ?? 0
  const largest = [...holders].reduce((most, other) =>
    (sumOf(other) - sumOf(most) || other.bytes - most.bytes) > 0 ? other : most
  )
  release(largest)
  largest.stop(
    new NightshiftError('NS_E_IMAGE', 'the image has more files than this machine has memory for at the moment', {
      remedy: 'try again later, or build the image with fewer files'
    })
  )
}
