import { once } from 'node:events'
import { createReadStream, createWriteStream, type WriteStream } from 'node:fs'
import { finished } from 'node:stream/promises'
import { Ajv, type ValidateFunction } from 'ajv'
import addFormats from 'ajv-formats'
import { ColumnUnion, findColumn, joinFields } from '../input/fields.ts'
import { delimiterOf, extensionOf, formatOf, isMarker } from '../input/file-names.ts'
import { inputOptions } from '../input/parameters.ts'
import { MAX_RECORD_BYTES, readLines } from '../input/records.ts'
import { columnNames, openTextTable, tableRows } from '../input/table.ts'
import type { TableOptions } from '../input/table-options.ts'
import { compactJson, jsonEntries } from '../values/json.ts'
import {
  engineMain,
  listedResults,
  outputPath,
  paramsOf,
  type ProgramFile,
  ReportedFailure,
  requireResultsLike,
  warn
} from './program.ts'

// Validates result records against a JSON Schema. Sandboxed, because patterns can cause ReDoS.

interface Position {
  readonly file: ProgramFile
  readonly line: number
}

/** A record as it was written, and as the schema sees it. */
interface ParsedRecord extends Position {
  readonly text: string
  readonly value: unknown
  /** set for a line of JSON Lines that is not JSON; `value` is its text then */
  readonly syntaxError?: string
}

const RECORD_FILES = /\.(jsonl|ndjson|json|csv|tsv|xlsx)(\.gz|\.zst)?$/i

async function schema(): Promise<void> {
  const params = paramsOf('ASSEMBLER') as { schema: object; invalid: string; output?: string }
  const files = listedResults(params, RECORD_FILES).filter(({ path }) => !isMarker(path))
  const [first] = files
  if (first === undefined)
    throw new ReportedFailure('the results hold no records', 'let the app write files such as .jsonl, .json or .csv')
  requireResultsLike(RECORD_FILES, params)
  const isTable = formatOf(first.path) !== 'jsonl'
  const check = compile(params.schema, isTable)
  const name = params.output ?? `result${isTable ? extensionOf(first.path).replace('xlsx', 'csv') : '.jsonl'}`
  const good = new Output(name)
  let invalidCount = 0
  let bad: Output | undefined
  const options = inputOptions(params, warn)
  for await (const record of isTable
    ? rowsOf(files, params.schema, options)
    : recordsOf(files, options, params.invalid !== 'fail')) {
    if (typeof record === 'string') {
      await good.write(record)
      continue
    }
    const { file, syntaxError } = record
    if (syntaxError === undefined && check(isTable ? { ...(record.value as object) } : record.value)) {
      await good.write(record.text)
      continue
    }
    const [problem] = check.errors ?? []
    const why = syntaxError ?? `${problem?.instancePath ?? ''} ${problem?.message ?? 'is wrong'}`.trim()
    if (params.invalid === 'fail')
      throw new ReportedFailure(
        `line ${record.line} of ${file.name} does not fit the schema: ${why}, in ${record.text.slice(0, 200)}`,
        'correct the app or the schema, or set "invalid" to separate to put such records into a file of their own'
      )
    invalidCount++
    if (params.invalid === 'drop') continue
    bad ??= new Output('invalid.jsonl')
    const place = JSON.stringify({ file: file.name, line: record.line, problem: why }).slice(0, -1)
    const json = isTable || syntaxError !== undefined ? JSON.stringify(record.value) : compactJson(record.text)
    await bad.write(`${place},"record":${json}}`)
  }
  if (invalidCount > 0) warn(`records left out of ${name} because they do not fit the schema: ${invalidCount}`)
  await good.close()
  await bad?.close()
}

function compile(schema: object, isTable: boolean): ValidateFunction {
  // CSV values are strings, so coerce them to the schema's types
  const ajv = new Ajv({ strict: false, allErrors: false, coerceTypes: isTable })
  addFormats.default(ajv)
  try {
    return ajv.compile(schema)
  } catch (error) {
    throw new ReportedFailure(
      `"schema" is not a valid JSON Schema: ${(error as Error).message}`,
      'correct it; https://json-schema.org has examples'
    )
  }
}

/** The values of JSON Lines and JSON documents; of an array, its elements. */
async function* recordsOf(
  files: readonly ProgramFile[],
  options: TableOptions,
  isLenient: boolean
): AsyncIterable<ParsedRecord> {
  for (const file of files) {
    let line = 0
    let isFirst = true
    const keepsBadLines = isLenient && extensionOf(file.path) !== '.json'
    /** of a file whose first value spans lines */
    let document: string | undefined
    for await (const lines of readLines(createReadStream(file.path), file.name, options))
      for (const text of lines) {
        line++
        if (isFirst && /[[{,]$/.test(text.trimEnd())) document = ''
        isFirst &&= text.trim() === ''
        if (document === undefined) yield* parse(text, { file, line }, keepsBadLines)
        else if ((document += `${text}\n`).length > MAX_RECORD_BYTES)
          throw new ReportedFailure(
            `${file.name} is one value of more than ${MAX_RECORD_BYTES} bytes`,
            'write a record a line'
          )
      }
    yield* parse(document ?? '', { file, line: 1 })
  }
}

function parse(text: string, place: Position, isLenient = false): readonly ParsedRecord[] {
  if (text.trim() === '') return []
  try {
    const value: unknown = JSON.parse(text)
    if (!Array.isArray(value)) return [{ ...place, text: text.includes('\n') ? compactJson(text) : text, value }]
    return Array.from(jsonEntries(text), ([, item], i) => ({
      ...place,
      text: compactJson(item),
      value: value[i] as unknown
    }))
  } catch (error) {
    if (isLenient) return [{ ...place, text, value: text, syntaxError: `is not JSON: ${(error as Error).message}` }]
    throw new ReportedFailure(
      `line ${place.line} of ${place.file.name} is not JSON: ${(error as Error).message}`,
      'let the app write a record a line, or one list of records'
    )
  }
}

/** The header of all tables, then their rows as objects whose names are spelled as in the schema. */
async function* rowsOf(
  files: readonly ProgramFile[],
  schema: object,
  options: TableOptions
): AsyncIterable<ParsedRecord | string> {
  const open = async ({ name, path }: ProgramFile) =>
    await openTextTable(createReadStream(path), name, {
      ...options,
      delimiter: options.delimiter ?? delimiterOf(path),
      isLenient: true
    })
  const columns = new ColumnUnion()
  const filled: ProgramFile[] = []
  let delimiter = ''
  for (const file of files) {
    const table = await open(file)
    await table.close()
    if (columns.add(columnNames(table)).length === 0) continue
    filled.push(file)
    delimiter ||= table.delimiter
  }
  if (filled.length > 0) yield joinFields(columns.names, delimiter)
  const { properties = {}, required = [] } = schema as { properties?: object; required?: string[] }
  const wanted = [...Object.keys(properties), ...required]
  const names = columns.names.map((name, i) =>
    wanted.includes(name) ? name : (wanted.find(other => findColumn(columns.names, other) === i) ?? name)
  )
  for (const file of filled) {
    const table = await open(file)
    const positions = columns.add(columnNames(table))
    if (positions.length < names.length) warn(`${file.name} lacks columns of other results; they are left empty`)
    let line = table.skippedLines + 1
    for await (const rows of tableRows(table, warn))
      for (const row of rows.map(fields => columns.arrange(fields, positions))) {
        // an empty field has no value
        const fields = names.map((name, i) => [name, row[i]] as const).filter(([, value]) => value !== '')
        yield { file, line: ++line, text: joinFields(row, delimiter), value: Object.fromEntries(fields) }
      }
  }
}

class Output {
  readonly #stream: WriteStream

  constructor(name: string) {
    this.#stream = createWriteStream(outputPath(name))
  }

  async write(line: string): Promise<void> {
    if (!this.#stream.write(`${line}\n`)) await once(this.#stream, 'drain')
  }

  async close(): Promise<void> {
    this.#stream.end()
    await finished(this.#stream)
  }
}

await engineMain({ schema })
