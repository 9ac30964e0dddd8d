import { createReadStream, statSync } from 'node:fs'
import { LF, MAX_RECORD_BYTES, tableBlocks } from '../../input/records.ts'
import type { ProgramFile } from '../program.ts'
import { withRandomAccess } from '../read-at.ts'

// DuckDB may silently drop a CSV row that is longer than its buffer, so the bound that it is given must be true.

const SHORT_ROW_BYTES = 2 * 1024 ** 2
const PROBE_BYTES = 64 * 1024

/**
 * An upper bound for the rows of a file.
 * @param isTight reads the whole file for a smaller bound, which saves memory: DuckDB pins several buffers
 * @throws NS_E_INPUT_UNREADABLE for a row above the limit of all tables
 */
export async function maxRowBytes({ name, path }: ProgramFile, delimiter: string, isTight: boolean): Promise<number> {
  if (!isTight && hasFrequentNewlines(path)) return MAX_RECORD_BYTES
  let bound = SHORT_ROW_BYTES
  if (statSync(path).size < bound) return bound
  for await (const { bytes } of tableBlocks(createReadStream(path), delimiter, name))
    if (bytes.length >= bound) bound = MAX_RECORD_BYTES
  return bound
}

function hasFrequentNewlines(path: string): boolean {
  return withRandomAccess(path, (read, size) => {
    for (let at = 0; at + PROBE_BYTES < size; at += MAX_RECORD_BYTES / 2)
      if (!read(at, PROBE_BYTES).includes(LF)) return false
    return true
  })
}
