import { once } from 'node:events'
import { createReadStream, createWriteStream, type WriteStream } from 'node:fs'
import { extname } from 'node:path'
import { finished } from 'node:stream/promises'
import { Ajv, type ValidateFunction } from 'ajv'
import addFormats from 'ajv-formats'
import Papa from 'papaparse'
import { textLines } from '../../util/files/text-lines.ts'
import { listedResults, outputPath, paramsOf, type ProgramFile, ReportedFailure, engineMain } from './program.ts'

// Checks every record of the results against a JSON Schema, in the sandbox: schemas may hold slow patterns.

interface Place {
  readonly file: ProgramFile
  readonly line: number
}

/** A record as it was written, and as the schema sees it. */
interface Found extends Place {
  readonly text: string
  readonly value: unknown
}

async function schema(): Promise<void> {
  const params = paramsOf('ASSEMBLER') as { schema: object; invalid: string; output?: string }
  const files = listedResults(params, /\.(jsonl|ndjson|json|csv|tsv)$/i)
  const [first] = files
  if (first === undefined)
    throw new ReportedFailure('the results hold no records', 'let the app write files such as .jsonl, .json or .csv')
  const isTable = /\.(csv|tsv)$/i.test(first.path)
  const check = compile(params.schema, isTable)
  const name = params.output ?? `result${isTable ? extname(first.path) : '.jsonl'}`
  const good = new Output(name)
  let bad: Output | undefined
  let header: string | undefined
  for (const file of files) {
    for await (const record of isTable ? rowsOf(file) : recordsOf(file)) {
      if (typeof record === 'string') {
        header ??= record
        if (header !== record)
          throw new ReportedFailure(
            `${file.name} has the columns ${record}, but earlier ones have ${header}`,
            'write the same columns in every chunk'
          )
        if (good.isEmpty) await good.write(header)
        continue
      }
      if (check(record.value)) {
        await good.write(record.text)
        continue
      }
      const [problem] = check.errors ?? []
      const why = `${problem?.instancePath ?? ''} ${problem?.message ?? 'is wrong'}`.trim()
      if (params.invalid === 'fail')
        throw new ReportedFailure(
          `line ${record.line} of ${file.name} does not fit the schema: ${why}, in ${record.text.slice(0, 200)}`,
          'correct the app or the schema, or set "invalid" to separate to put such records into a file of their own'
        )
      if (params.invalid === 'drop') continue
      bad ??= new Output('invalid.jsonl')
      await bad.write(JSON.stringify({ file: file.name, line: record.line, problem: why, record: record.value }))
    }
  }
  await good.close()
  await bad?.close()
}

function compile(schema: object, isTable: boolean): ValidateFunction {
  // what a CSV holds is text: "5" is a number if the schema asks for one
  const ajv = new Ajv({ strict: false, allErrors: false, coerceTypes: isTable })
  addFormats.default(ajv)
  try {
    return ajv.compile(schema)
  } catch (error) {
    throw new ReportedFailure(
      `"schema" is no JSON Schema: ${(error as Error).message}`,
      'correct it; https://json-schema.org has examples'
    )
  }
}

/** The lines of JSON Lines, or the elements of a list. */
async function* recordsOf(file: ProgramFile): AsyncIterable<Found> {
  let line = 0
  for await (const found of textLines(file.path)) {
    const text = found.replace(/\r$/, '')
    line++
    if (text.trim() === '') continue
    let value: unknown
    try {
      value = JSON.parse(text)
    } catch (error) {
      throw new ReportedFailure(
        `line ${line} of ${file.name} is not JSON: ${(error as Error).message}`,
        'write a record a line; a list over several lines can be cut with the partitioner "extract"'
      )
    }
    if (Array.isArray(value))
      for (const item of value) yield { file, line, text: JSON.stringify(item), value: item as unknown }
    else yield { file, line, text, value }
  }
}

/** The header of a table, then its rows as objects. */
async function* rowsOf(file: ProgramFile): AsyncIterable<Found | string> {
  const delimiter = /\.tsv$/i.test(file.path) ? '\t' : ','
  const rows = createReadStream(file.path).pipe(Papa.parse(Papa.NODE_STREAM_INPUT, { delimiter, skipEmptyLines: true }))
  let columns: readonly string[] | undefined
  let line = 0
  for await (const row of rows as AsyncIterable<string[]>) {
    line++
    const text = Papa.unparse([row], { delimiter })
    if (columns === undefined) {
      columns = row
      yield text
      continue
    }
    // a field without text has no value
    const fields = columns.map((column, i) => [column, row[i] ?? ''] as const).filter(([, value]) => value !== '')
    yield { file, line, text, value: Object.fromEntries(fields) }
  }
}

class Output {
  readonly #stream: WriteStream
  isEmpty = true

  constructor(name: string) {
    this.#stream = createWriteStream(outputPath(name))
  }

  async write(line: string): Promise<void> {
    this.isEmpty = false
    if (!this.#stream.write(`${line}\n`)) await once(this.#stream, 'drain')
  }

  async close(): Promise<void> {
    this.#stream.end()
    await finished(this.#stream)
  }
}

await engineMain({ schema })
