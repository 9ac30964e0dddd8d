import { LIMITS } from '../../model/limits.ts'
import type { ConsumedEvents } from '../events.ts'
import type { JobRecord } from '../job-state.ts'
import { openStateOf, RELEASE_STEP } from '../open-jobs.ts'
import { BATCHES, FEED, type FeedEntry } from '../tables.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/**
 * Finds the oldest consumed events of an open job that exceed the limits of count and size.
 * @param neededBytes disk space to free in any case
 */
export async function readConsumed(
  { store, state }: CoordinatorIo,
  record: JobRecord,
  neededBytes = 0
): Promise<ConsumedEvents | undefined> {
  // the destination is to get the output of all results
  if (record.spec.dataDestination !== undefined) return undefined
  const { cursor, firstEvent: from, bytes, releasedBytes } = openStateOf(record)
  const releaseUpToBytes = Math.max(releasedBytes + neededBytes, bytes - (state.config.keepResultsBytes ?? Infinity))
  const entries: (readonly [number, FeedEntry])[] = []
  for await (const [position, entry] of FEED.from(store, record.id, from)) {
    const isOld = position < cursor - LIMITS.consumedResults
    const isTooLarge = (entries.at(-1)?.[1].bytes ?? releasedBytes) < releaseUpToBytes
    const isConsumed = position < cursor
    if (!isConsumed || !(isOld || isTooLarge)) break
    entries.push([position, entry])
    if (entries.length === RELEASE_STEP) break
  }
  if (entries.length === 0 || (entries.length < RELEASE_STEP && releaseUpToBytes === releasedBytes)) return undefined
  const batches: ConsumedEvents['batches'][number][] = []
  for await (const [id, { draw, told }] of BATCHES.entries(store, record.id))
    if (told === true) batches.push({ id, chunks: draw.results.map(([chunk]) => chunk) })
  return { kind: 'consumed-read', jobId: record.id, from, entries, batches }
}
