import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { SOAK } from '../../support/full.ts'

const ENCODERS = {
  utf8: (text: string) => Buffer.from(text),
  bom: (text: string) => Buffer.from(`\uFEFF${text}`),
  utf16le: (text: string) => Buffer.from(`\uFEFF${text}`, 'utf16le'),
  utf16be: (text: string) => Buffer.from(`\uFEFF${text}`, 'utf16le').swap16()
}

export interface SavedForm {
  readonly ending: string
  readonly encoding: keyof typeof ENCODERS
  readonly isCompressed: boolean
  readonly hasLastEnding: boolean
}

/** Ways in which programs save the same lines. */
export const savedForm: fc.Arbitrary<SavedForm> = fc.record({
  ending: fc.constantFrom('\n', '\r\n', '\r'),
  encoding: fc.constantFrom('utf8', 'utf8', 'bom', 'utf16le', 'utf16be'),
  isCompressed: fc.boolean(),
  hasLastEnding: fc.boolean()
})

export function save(lines: readonly string[], { ending, encoding, isCompressed, hasLastEnding }: SavedForm): Buffer {
  const bytes = ENCODERS[encoding](lines.join(ending) + (hasLastEnding ? ending : ''))
  return isCompressed ? gzipSync(bytes) : bytes
}

/** Options of a seeded property; a soak run has twenty times as many cases. */
export const seeded = (runs: number) => ({ numRuns: SOAK ? 20 * runs : runs, endOnFailure: true })
