import { LOSSY } from '../losses.ts'
import type { Warn } from '../warnings.ts'
import type { TableOptions } from './table-options.ts'

// Engine parameters that override what the input layer detects.

export const TEXT_INPUT = {
  encoding: {
    type: 'string',
    minLength: 1,
    maxLength: 40,
    description: 'Encoding of files without a byte order mark that are not UTF-8, such as windows-1252'
  }
} as const

export const TABLE_INPUT = {
  delimiter: {
    type: 'string',
    pattern: '^[\\x01-\\t\\x1f !#-~]$',
    description: 'Field delimiter; detected if not given'
  },
  skip: { type: 'integer', minimum: 0, maximum: 1000, description: 'Lines above the header; detected if not given' },
  sheet: {
    anyOf: [
      { type: 'string', maxLength: 256 },
      { type: 'integer', minimum: 1 }
    ],
    description: 'Name or number of the sheet of a workbook; needed if several have data'
  },
  ...TEXT_INPUT,
  ...LOSSY
} as const

export const TIMEZONE = {
  type: 'string',
  maxLength: 64,
  description: 'Zone of times that name none, and in which days begin, such as Europe/Berlin; UTC if not given'
} as const

export function inputOptions(params: Readonly<Record<string, unknown>>, warn?: Warn): TableOptions {
  const { delimiter, skip, sheet, encoding, lossy } = params as TableOptions
  return { delimiter, skip, sheet, encoding, lossy, warn }
}
