import { closeSync, createReadStream, openSync, readSync } from 'node:fs'
import { quotedField, tableBlocks } from '../../input/records.ts'
import type { ProgramFile } from '../program.ts'

// DuckDB accepts spaces beside the quotes of a field, where RFC 4180 has none, and changes such values silently.

export interface QuotingFaults {
  /** as in `2, "x"` */
  hasPadding: boolean
  /** as in `"a" "b"`, which only the input layer keeps whole */
  hasStrayQuotes: boolean
}

const BLOCK_BYTES = 256 * 1024

export async function quotingFaults({ name, path }: ProgramFile, delimiter: string): Promise<QuotingFaults> {
  const faults = { hasPadding: false, hasStrayQuotes: false }
  if (delimiter === ' ' || !hasSpaceBesideQuote(path)) return faults
  const separator = delimiter.charCodeAt(0)
  const startsField = (character: string | undefined): boolean => [undefined, delimiter, '\n', '\r'].includes(character)
  for await (const { bytes } of tableBlocks(createReadStream(path, { highWaterMark: BLOCK_BYTES }), delimiter, name)) {
    const text = bytes.toString('latin1')
    for (let quote = text.indexOf('"'); quote !== -1; quote = text.indexOf('"', quote + 1)) {
      if (!startsField(text[quote - 1])) {
        faults.hasPadding ||= text[quote - 1] === ' ' && startsField(text[quote - 2])
        continue
      }
      const field = quotedField(text, quote, separator)
      if (field.kind !== 'quoted') return { hasPadding: false, hasStrayQuotes: true }
      faults.hasPadding ||= field.end > field.closing + 1
      quote = field.closing
    }
  }
  return faults
}

/** Most files have none, and this is several times cheaper than finding their fields. */
function hasSpaceBesideQuote(path: string): boolean {
  const buffer = Buffer.allocUnsafeSlow(BLOCK_BYTES)
  const fd = openSync(path, 'r')
  try {
    // blocks overlap by a byte
    for (let position = 0; ; position += BLOCK_BYTES - 1) {
      const block = buffer.subarray(0, readSync(fd, buffer, 0, BLOCK_BYTES, position))
      // each search starts from the quote, which is rarer than the space
      if (block.includes('" ') || block.lastIndexOf(' "') !== -1) return true
      if (block.length < BLOCK_BYTES) return false
    }
  } finally {
    closeSync(fd)
  }
}
