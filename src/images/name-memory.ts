import { getHeapStatistics } from 'node:v8'
import { NightshiftError } from '../model/errors.ts'

/** For all images that this process unpacks. The largest that is allowed needs three quarters of a gigabyte. */
const MOST_BYTES = Math.min(1024 ** 3, getHeapStatistics().heap_size_limit / 2)
/** What a file or folder takes in memory beside its name. */
const ENTRY_BYTES = 256
/** One unusual character makes all of a text take so much. */
const CHARACTER_BYTES = 2

/**
 * To be told of each file or folder that stays in memory, with the characters of its names.
 * @throws when its work has to stop
 */
export type KeepName = (characters: number) => void

const holders = new Set<{ bytes: number; readonly stop: AbortController }>()
let allBytes = 0

/**
 * Runs work that has the names of an image in memory. Any number of hosts can send one at once, and in a line they
 * would keep all others waiting: so where memory is short, the work that takes most is stopped.
 * @throws NS_E_IMAGE for that one
 */
export async function withNameMemory<T>(
  signal: AbortSignal,
  work: (keep: KeepName, signal: AbortSignal) => Promise<T>
): Promise<T> {
  const own = { bytes: 0, stop: new AbortController() }
  const until = AbortSignal.any([signal, own.stop.signal])
  const keep: KeepName = characters => {
    until.throwIfAborted()
    const bytes = ENTRY_BYTES + characters * CHARACTER_BYTES
    own.bytes += bytes
    allBytes += bytes
    while (allBytes > MOST_BYTES) stopLargest()
    until.throwIfAborted()
  }
  holders.add(own)
  try {
    return await work(keep, until)
  } catch (error) {
    own.stop.signal.throwIfAborted()
    throw error
  } finally {
    if (holders.delete(own)) allBytes -= own.bytes
  }
}

function stopLargest(): void {
  const largest = [...holders].reduce((most, other) => (other.bytes > most.bytes ? other : most))
  holders.delete(largest)
  allBytes -= largest.bytes
  largest.stop.abort(
    new NightshiftError('NS_E_IMAGE', 'the image has more files than this machine has memory for at the moment', {
      remedy: 'try again later, or build the image with fewer files'
    })
  )
}
