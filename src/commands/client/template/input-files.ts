import { createReadStream } from 'node:fs'
import { resolve } from 'node:path'
import { chomp, MAX_RECORD_BYTES, readLines } from '../../../data/engines/input/records.ts'
import { asBuffer, BadInput, badInput, type Bytes } from '../../../data/engines/input/streams.ts'
import { columnNames, openTextTable, tableRows } from '../../../data/engines/input/table.ts'
import { decodeUtf8 } from '../../../data/engines/input/text.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import type { InputOptions } from './input-options.ts'
import { MAX_INPUTS, MAX_LIST_BYTES, tooLong, tooManyInputs } from './limits.ts'

type Records = readonly (readonly string[])[]

export async function readList(file: string, options: InputOptions): Promise<readonly string[]> {
  const { delimiter = '\n', stdinLines } = options
  if (file === '-' && stdinLines !== undefined) return stdinLines
  return await collect(file, options, (data, name) =>
    delimiter === '\n' ? readLines(data, name) : delimited(data, name, delimiter)
  )
}

/** Like `readList` for plain UTF-8, but yields lines as soon as they are complete. */
export function streamList(file: string, options: InputOptions): AsyncIterable<readonly string[]> {
  const { delimiter = '\n' } = options
  return batches(file, options, async function* (data, name) {
    for await (const lines of delimited(data, name, delimiter))
      yield delimiter === '\n' ? lines.map(line => chomp(line.replace(/^\uFEFF/, ''))) : lines
  })
}

/** The header, then the rows. Delimiter and title lines are detected. */
export async function readTable(file: string, options: InputOptions): Promise<Records> {
  return await collect(file, options, async function* (data, name) {
    const table = await openTextTable(data, name, { warn: options.warn, isHeaderAssumed: true })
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

type Entry = string | readonly string[]
type Parser<T> = (data: Bytes, name: string) => AsyncIterable<readonly T[]>

async function collect<T extends Entry>(file: string, options: InputOptions, parse: Parser<T>): Promise<readonly T[]> {
  const records: T[] = []
  for await (const batch of batches(file, options, parse)) for (const record of batch) records.push(record)
  return records
}

/** Checks the limits while reading, so that endless input is refused quickly. */
async function* batches<T extends Entry>(
  file: string,
  { cwd, stdin }: InputOptions,
  parse: Parser<T>
): AsyncIterable<readonly T[]> {
  const name = file === '-' ? 'standard input' : file
  let count = 0
  let size = 0
  try {
    for await (const batch of parse(
      file === '-' ? (stdin ?? process.stdin) : createReadStream(resolve(cwd, file)),
      name
    )) {
      count += batch.length
      for (const record of batch)
        size += typeof record === 'string' ? record.length : record.join('').length + FIELD_OVERHEAD * record.length
      if (count > MAX_INPUTS + 1) throw tooManyInputs(`${name} has too many lines`)
      if (size > MAX_LIST_BYTES) throw tooLong(name, MAX_LIST_BYTES)
      yield batch
    }
  } catch (error) {
    if (!(error instanceof NightshiftError))
      throw badInput(`cannot read ${name}: ${errorMessage(error)}`, 'check its name and permissions')
    throw error instanceof BadInput ? badInput(error.message, error.commandRemedy) : error
  }
}

/** Bytes that a field counts beyond its text, so that a table of many tiny fields is bounded too. */
const FIELD_OVERHEAD = 16

/** Bypasses `openText`, which would refuse short null-terminated names as UTF-16. */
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
        // A large piece may hold far more lines than are allowed.
        if (lines.length === MAX_INPUTS + 2) yield lines.splice(0)
      }
      yield lines
      pending = [rest]
      pendingBytes = rest.length
    }
    if (pendingBytes > MAX_RECORD_BYTES) throw tooLong(`a line of ${name}`, MAX_RECORD_BYTES)
  }
  if (pendingBytes > 0) yield [decodeUtf8(Buffer.concat(pending), name)]
}
