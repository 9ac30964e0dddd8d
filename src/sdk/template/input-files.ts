import { createReadStream } from 'node:fs'
import { resolve } from 'node:path'
import { MAX_RECORD_BYTES, readLines } from '../../data/engines/input/records.ts'
import { asBuffer, type Bytes, badInput } from '../../data/engines/input/streams.ts'
import { columnNames, openTextTable, tableRows } from '../../data/engines/input/table.ts'
import { decodeUtf8 } from '../../data/engines/input/text.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { InputOptions } from './input-options.ts'
import { MAX_INPUTS, MAX_LIST_BYTES, tooLong, tooManyInputs } from './limits.ts'

type Records = readonly (readonly string[])[]

export async function readList(file: string, options: InputOptions): Promise<readonly string[]> {
  const { delimiter = '\n' } = options
  return await collect(file, options, (data, name) =>
    delimiter === '\n' ? readLines(data, name) : delimited(data, name, delimiter)
  )
}

/** The header, then the rows. Delimiter and title lines are detected. */
export async function readTable(file: string, options: InputOptions): Promise<Records> {
  return await collect(file, options, async function* (data, name) {
    const table = await openTextTable(data, name, { warn: options.warn })
    const names = columnNames(table)
    // in "id, name" the space belongs to the delimiter
    const unpadded = (field: string, i: number): string =>
      names[i]?.startsWith(' ') === true ? field.trimStart() : field
    yield [names]
    for await (const rows of tableRows(table)) yield rows.filter(hasContent).map(row => row.map(unpadded))
  })
}

/** Every record, without any detection. */
export async function readCsv(file: string, options: InputOptions): Promise<Records> {
  const delimiter = (options.colsep ?? ',').replace('\\t', '\t').replace(/^\\(?=\W)/, '')
  if (delimiter.length !== 1)
    throw new NightshiftError('NS_E_USAGE', 'with --csv, --colsep must be one character', {
      remedy: 'leave out --csv to split at a regular expression'
    })
  return await collect(file, options, async function* (data, name) {
    const table = await openTextTable(data, name, { delimiter, header: false })
    for await (const rows of tableRows(table)) yield rows.filter(hasContent)
  })
}

/** Spreadsheets save formatted but empty rows as `,,`. */
function hasContent(row: readonly string[]): boolean {
  return row.some(field => field.trim() !== '')
}

/** Checks the limits while reading, so that endless input is refused quickly. */
async function collect<T extends string | readonly string[]>(
  file: string,
  { cwd, stdin }: InputOptions,
  parse: (data: Bytes, name: string) => AsyncIterable<readonly T[]>
): Promise<readonly T[]> {
  const name = file === '-' ? 'standard input' : file
  const records: T[] = []
  let size = 0
  try {
    for await (const batch of parse(
      file === '-' ? (stdin ?? process.stdin) : createReadStream(resolve(cwd, file)),
      name
    )) {
      for (const record of batch) {
        records.push(record)
        size += typeof record === 'string' ? record.length : record.join('').length + FIELD_OVERHEAD * record.length
      }
      if (records.length > MAX_INPUTS + 1) throw tooManyInputs(`${name} has too many lines`)
      if (size > MAX_LIST_BYTES) throw tooLong(name, MAX_LIST_BYTES)
    }
  } catch (error) {
    if (!(error instanceof NightshiftError))
      throw badInput(`cannot read ${name}: ${errorMessage(error)}`, 'check its name and permissions')
    // the input layer ends its remedies with engine parameters, which commands do not have
    const remedy = error.remedy
      .replace(/, or [^,]*(engine parameter|format ").*/, '')
      .replace(/cut a file without line breaks.*/, 'pass large data on standard input with --pipe')
    throw new NightshiftError(error.code, error.message, { remedy })
  }
  return records
}

/** Bytes that a field counts beyond its text, so that a table of many tiny fields is bounded too. */
const FIELD_OVERHEAD = 16

/** Bypasses encoding detection, which would take short null-terminated names for UTF-16. */
async function* delimited(data: Bytes, name: string, delimiter: string): AsyncIterable<readonly string[]> {
  const separator = Buffer.from(delimiter)
  let pending: Buffer[] = []
  let pendingBytes = 0
  for await (const piece of data) {
    pending.push(asBuffer(piece))
    pendingBytes += piece.length
    if (piece.includes(separator.at(-1) ?? 0)) {
      let rest: Buffer = Buffer.concat(pending)
      const lines: string[] = []
      for (let end = rest.indexOf(separator); end !== -1; end = rest.indexOf(separator)) {
        lines.push(decodeUtf8(rest.subarray(0, end), name))
        rest = rest.subarray(end + separator.length)
      }
      yield lines
      pending = [rest]
      pendingBytes = rest.length
    }
    if (pendingBytes > MAX_RECORD_BYTES) throw tooLong(`a line of ${name}`, MAX_RECORD_BYTES)
  }
  if (pendingBytes > 0) yield [decodeUtf8(Buffer.concat(pending), name)]
}
