import { createReadStream } from 'node:fs'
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
  if (delimiter === ' ' || !(await hasSpaceBesideQuote(path))) return faults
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
async function hasSpaceBesideQuote(path: string): Promise<boolean> {
  let last = ''
  for await (const bytes of createReadStream(path, { highWaterMark: BLOCK_BYTES })) {
    const text = (bytes as Buffer).toString('latin1')
    if (/" | "/.test(last + text.charAt(0))) return true
    for (let quote = text.indexOf('"'); quote !== -1; quote = text.indexOf('"', quote + 1))
      if (text[quote - 1] === ' ' || text[quote + 1] === ' ') return true
    last = text.slice(-1)
  }
  return false
}
