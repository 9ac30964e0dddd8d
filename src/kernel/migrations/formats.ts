import type { Write } from '../../model/services.ts'
import { stored } from '../stored.ts'
import { isFormat1, upgradeFormat1 } from './format-1.ts'
import type { RecordSource } from './records.ts'

/** The format that this version writes. Raise it in every release whose data the previous one would misread. */
export const DATA_FORMAT = 3

/** Absent in formats 1 and 2. During a migration it holds the format that is being left. */
export const FORMAT = stored('format').value<number>()
/** Set while records of two formats are mixed. The backup is complete by then, and must not be replaced. */
export const MIGRATING = stored('migrating').value<true>()
export const ALL_KEYS = { gte: '0', lt: '\u{10ffff}' } as const

/**
 * The writes that bring one record to the next format; they are applied atomically. A record that was converted
 * already must yield none, because an interrupted migration starts over.
 */
export type RecordUpgrade = (key: string, value: string, records: RecordSource) => Promise<readonly Write[]>

/** By the format that they read. Format 3 only adds to format 2. */
const UPGRADES: Readonly<Record<number, RecordUpgrade>> = { 1: upgradeFormat1 }

/** The format of a database. An empty one has the current format. */
export async function dataFormatOf(records: RecordSource): Promise<number> {
  const format = await FORMAT.get(records)
  if (format !== undefined) return format
  if (await isFormat1(records)) return 1
  for await (const _ of records.range({ ...ALL_KEYS, limit: 1 })) return 2
  return DATA_FORMAT
}

const BATCH_CHARS = 1024 * 1024

/** The batches of a migration. Apply each before asking for the next; it may be interrupted after any of them. */
export async function* migrationBatches(
  records: RecordSource,
  batchChars = BATCH_CHARS
): AsyncGenerator<readonly Write[]> {
  for (let format = await dataFormatOf(records); format < DATA_FORMAT; format++) {
    const upgrade = UPGRADES[format]
    if (upgrade === undefined) continue
    let batch = [FORMAT.put(format), MIGRATING.put(true)]
    let chars = 0
    for await (const [key, value] of records.range(ALL_KEYS)) {
      const writes = await upgrade(key, value, records)
      if (writes.length === 0) continue
      batch.push(...writes)
      chars += key.length + value.length
      if (chars < batchChars) continue
      yield batch
      batch = []
      chars = 0
    }
    yield batch
  }
  yield [FORMAT.put(DATA_FORMAT), MIGRATING.delete()]
}
