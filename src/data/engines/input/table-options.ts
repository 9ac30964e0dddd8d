import type { HeaderOptions } from './header.ts'
import type { TextOptions } from './text.ts'

export interface TableOptions extends TextOptions, HeaderOptions {
  /** name or number (from 1) of a workbook's sheet; needed if several have data */
  readonly sheet?: string | number | undefined
}
