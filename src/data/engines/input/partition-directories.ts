import { unescape } from 'node:querystring'
import type { Lose } from '../losses.ts'

// Spark, Hive and Arrow move a column into directory names: year=2026/part-0.parquet.

const MISSING = '__HIVE_DEFAULT_PARTITION__'

/** The columns that the directories of a path stand for. Null is a missing value. */
export function directoryColumns(path: string): ReadonlyMap<string, string | null> {
  const columns = new Map<string, string | null>()
  for (const directory of path.split('/').slice(0, -1)) {
    const [, name, value = ''] = /^([^=]+)=([^=]*)$/.exec(directory) ?? []
    if (name !== undefined) columns.set(unescape(name), value === MISSING ? null : unescape(value))
  }
  return columns
}

/**
 * Only Parquet gets columns from its directories.
 * @param head the header of a table, or the start of JSON Lines
 */
export function checkDirectoryColumns(path: string, head: Buffer, lose: Lose): void {
  for (const name of directoryColumns(path).keys()) {
    const words = head.toString().split(/["\r\n\t,;|\uFEFF]/)
    if (!words.includes(name))
      lose(
        `directories such as ${name}=… become a column only for Parquet, so the rows lack their "${name}"`,
        'write that column into the files'
      )
  }
}
