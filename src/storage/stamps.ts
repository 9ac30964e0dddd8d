import { crc32 } from 'node:zlib'
import type { Level } from 'level'
import { NightshiftError } from '../model/errors.ts'
import type { Write } from '../model/services.ts'
import { addWrites, entriesOf, writeBatch } from './leveldb.ts'
import { type Position, START } from './mirror-files.ts'

/** Prefix of internal keys, which sort before all others. */
const INTERNAL_PREFIX = '!store/'
const HEAD = `${INTERNAL_PREFIX}head`
const STAMP = `${INTERNAL_PREFIX}batch/`
/** Far more batches than fit in LevelDB's write-ahead log, which is where it can lose them. */
const MAX_STAMPS = 65_536

interface StampedBatch {
  readonly writes: readonly Write[]
  readonly position: Position
}

/**
 * Writes batches so that a later open can detect loss: each value gets a checksum, each batch a numbered stamp, and
 * the head points to the last.
 */
export async function writeStamped(
  level: Level<string, string>,
  batches: readonly StampedBatch[],
  options: { readonly sync: boolean }
): Promise<void> {
  await writeBatch(
    level,
    batch => {
      const checked = {
        put: (key: string, value: string) => batch.put(key, withChecksum(key, value)),
        del: (key: string) => batch.del(key)
      }
      for (const { writes, position } of batches) {
        addWrites(checked, writes)
        checked.put(stampKey(position.n), position.hash)
        if (position.n > MAX_STAMPS) checked.del(stampKey(position.n - MAX_STAMPS))
      }
      const last = batches.at(-1)
      if (last !== undefined) checked.put(HEAD, JSON.stringify(last.position))
    },
    options
  )
}

/**
 * Verifies all checksums and that no stamp is missing. Returns the head.
 * @throws NS_E_DATA_CORRUPT
 */
export async function verifiedHead(level: Level<string, string>, dir: string): Promise<Position> {
  const headText = await level.get(HEAD)
  if (headText === undefined) {
    for await (const [key] of level.iterator({ limit: 1 }))
      throw corrupt(dir, `it has entries, ${key.slice(0, 100)} for one, but no head`)
    return START
  }
  const head = JSON.parse(checkedValue(HEAD, headText)) as Position
  let stamp: number | undefined
  for await (const [key, stored] of entriesOf(level, {})) {
    const value = checkedValue(key, stored)
    if (!key.startsWith(STAMP)) continue
    const n = Number(key.slice(STAMP.length))
    if (stamp !== undefined && n !== stamp + 1) throw corrupt(dir, `batches ${stamp + 1} to ${n - 1} are missing`)
    if (n === head.n && value !== head.hash) throw corrupt(dir, `batch ${n} does not match the head`)
    stamp = n
  }
  if (stamp !== head.n) throw corrupt(dir, `its head is batch ${head.n}, the last one found is ${stamp ?? 0}`)
  return head
}

/** Verified entries as of this call, excluding internal keys. */
export function storedEntries(level: Level<string, string>): AsyncIterable<readonly [string, string]> {
  const entries = entriesOf(level, {})
  return (async function* () {
    for await (const [key, stored] of entries)
      if (!key.startsWith(INTERNAL_PREFIX)) yield [key, checkedValue(key, stored)]
  })()
}

export function corrupt(dir: string, why: string): NightshiftError {
  return new NightshiftError('NS_E_DATA_CORRUPT', `the database ${dir} is damaged: ${why}`)
}

function stampKey(n: number): string {
  return STAMP + String(n).padStart(15, '0')
}

const CHECKSUM_CHARS = 8

/** Appends a CRC-32 of key and value, because LevelDB does not verify table reads. */
export function withChecksum(key: string, value: string): string {
  return value + checksum(key, value)
}

/**
 * Verifies and strips the checksum.
 * @throws NS_E_DATA_CORRUPT
 */
export function checkedValue(key: string, stored: string): string {
  const value = stored.slice(0, -CHECKSUM_CHARS)
  if (stored.length >= CHECKSUM_CHARS && stored.slice(-CHECKSUM_CHARS) === checksum(key, value)) return value
  throw new NightshiftError('NS_E_DATA_CORRUPT', `the value stored under ${key.slice(0, 200)} fails its checksum`)
}

function checksum(key: string, value: string): string {
  const sum = crc32(value, crc32(`${key}\0`))
  // in halves: V8 formats numbers from 2^31 up as floats, which takes longer than the CRC
  return (sum >>> 16).toString(16).padStart(4, '0') + (sum & 0xffff).toString(16).padStart(4, '0')
}
