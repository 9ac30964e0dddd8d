import { createReadStream } from 'node:fs'
import { finalEnds, LF, MAX_RECORD_BYTES, recordTooLong, tableBlocks } from '../../input/records.ts'
import type { ProgramFile } from '../program.ts'
import { withRandomAccess } from '../../../../fs/read-at.ts'

// DuckDB may silently drop a CSV row that is longer than its buffer, so the bound that it is given must be true.

const SHORT_ROW_BYTES = 2 * 1024 ** 2
const PROBE_INTERVAL = SHORT_ROW_BYTES / 2
const PROBE_BYTES = 32 * 1024

/**
 * An upper bound for the rows of a file. A small one saves memory, since DuckDB pins several buffers.
 * @throws NS_E_INPUT_UNREADABLE for a row above the limit of all tables
 */
export async function maxRowBytes({ name, path }: ProgramFile, delimiter: string): Promise<number> {
  let bound = SHORT_ROW_BYTES
  if (hasFrequentRowEnds(path, delimiter)) return bound
  for await (const block of tableBlocks(createReadStream(path, { highWaterMark: 256 * 1024 }), delimiter, name)) {
    if (block.bytes.length < SHORT_ROW_BYTES) continue
    bound = MAX_RECORD_BYTES
    if (block.ends.some((end, i, ends) => end - (ends[i - 1] ?? 0) > MAX_RECORD_BYTES)) throw recordTooLong(name, true)
  }
  return bound
}

/**
 * A newline either ends a row or is inside quotes. If a row ends soon after it in the second case too, the probe holds
 * a row end whatever came before. Text without quotes gives no such proof, but is cheap to scan.
 */
function hasFrequentRowEnds(path: string, delimiter: string): boolean {
  return withRandomAccess(path, (read, size) => {
    for (let at = PROBE_INTERVAL; at + PROBE_BYTES < size; at += PROBE_INTERVAL) {
      const probe = read(at, PROBE_BYTES)
      const quoted = Buffer.concat([Buffer.from('"'), probe.subarray(probe.indexOf(LF), probe.lastIndexOf(LF) + 1)])
      if (finalEnds(quoted, { delimiter, splitsAtCr: true, maxRecords: 1 }).length === 0) return false
    }
    return true
  })
}
