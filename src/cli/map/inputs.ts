import { resolve } from 'node:path'
import { buffer } from 'node:stream/consumers'
import Papa from 'papaparse'
import { checkUtf8, delimiterOf, HEAD_BYTES, tableHead } from '../../engines/heads.ts'
import { NightshiftError } from '../../model/errors.ts'
import { fileBytes } from '../../util/files/other-users.ts'
import { unreadable } from '../user-input.ts'
import type { Value } from '../../sdk/template/replacement.ts'

/** Where arguments come from, in the words of the command line. */
export type InputSource =
  | { readonly kind: 'files'; readonly paths: readonly string[] }
  | { readonly kind: 'values'; readonly values: readonly string[]; readonly isLinked: boolean }
  | { readonly kind: 'lines'; readonly file: string; readonly isLinked: boolean }
  | { readonly kind: 'rows'; readonly file: string }
  | { readonly kind: 'axis'; readonly name: string; readonly values: readonly string[] }

/** How lines are read, in the options of GNU parallel. */
export interface InputOptions {
  /** regular expression between the columns of a line */
  readonly colsep?: string | undefined
  /** lines are records of a table in CSV */
  readonly csv?: boolean | undefined
  /** the first line, or the first value, names the columns */
  readonly header?: boolean | undefined
  readonly delimiter?: string | undefined
  /** all sources go side by side, instead of each value with each */
  readonly link?: boolean | undefined
  /** arguments of one command */
  readonly maxArgs?: number | undefined
  readonly stdin?: NodeJS.ReadableStream
}

/** One source, read: rows of one value or more. */
interface Table {
  readonly rows: readonly (readonly Value[])[]
  readonly names: readonly (string | undefined)[]
  readonly isLinked: boolean
}

/** The arguments of one command. */
interface Row {
  readonly values: readonly Value[]
  readonly names: readonly (string | undefined)[]
}

/** More commands than this are no single job. */
const MOST_COMMANDS = 1_000_000

/** Words after `:::` and its relatives, as far as the next of them. */
export function separated(words: readonly string[]): {
  readonly before: readonly string[]
  readonly sources: readonly InputSource[]
} {
  const first = words.findIndex(isSeparator)
  if (first === -1) return { before: words, sources: [] }
  const sources: InputSource[] = []
  for (let at = first; at < words.length;) {
    const separator = words[at] ?? ''
    const next = words.findIndex((word, i) => i > at && isSeparator(word))
    const values = words.slice(at + 1, next === -1 ? undefined : next)
    const isLinked = separator.endsWith('+')
    if (separator.startsWith('::::')) sources.push(...values.map(file => ({ kind: 'lines', file, isLinked }) as const))
    else sources.push({ kind: 'values', values, isLinked })
    at = next === -1 ? words.length : next
  }
  return { before: words.slice(0, first), sources }
}

function isSeparator(word: string): boolean {
  return /^:::{1,2}\+?$/.test(word)
}

/** `size=1,2,3` */
export function gridAxis(given: string): InputSource {
  const [, name, values] = /^([^=]+)=(.+)$/s.exec(given) ?? []
  if (name === undefined || values === undefined)
    throw new NightshiftError('NS_E_USAGE', `"${given}" is no axis of a grid`, { remedy: 'write --grid size=1,2,3' })
  return { kind: 'axis', name, values: values.split(',') }
}

/**
 * The arguments of all commands: each value of a source with each of the others, the last one changing fastest.
 * @param filesOf finds the files that a source names
 */
export async function readInputs(
  sources: readonly InputSource[],
  options: InputOptions,
  filesOf: (paths: readonly string[]) => Promise<readonly Value[]>
): Promise<readonly Row[]> {
  const tables: Table[] = []
  for (const source of sources) tables.push(await readTable(source, options, filesOf))
  let rows: readonly Row[] = [{ values: [], names: [] }]
  for (const [i, table] of tables.entries()) {
    const isLinked = i > 0 && (table.isLinked || options.link === true)
    rows = isLinked ? sideBySide(rows, table) : eachWithEach(rows, table)
  }
  return options.maxArgs === undefined ? rows : bunched(rows, options.maxArgs)
}

function eachWithEach(rows: readonly Row[], table: Table): readonly Row[] {
  const count = rows.length * table.rows.length
  if (count > MOST_COMMANDS)
    throw new NightshiftError('NS_E_TOO_LARGE', `that makes ${count} commands, and ${MOST_COMMANDS} are allowed`, {
      remedy: 'take fewer values, or let one command handle several with -n'
    })
  return rows.flatMap(row => table.rows.map(values => joined(row, values, table.names)))
}

/** As GNU parallel does it, the shorter one starts again from its beginning. */
function sideBySide(rows: readonly Row[], table: Table): readonly Row[] {
  if (table.rows.length === 0 || rows.length === 0) return []
  return Array.from({ length: Math.max(rows.length, table.rows.length) }, (_, i) =>
    joined(rows[i % rows.length] as Row, table.rows[i % table.rows.length] ?? [], table.names)
  )
}

function joined(row: Row, values: readonly Value[], names: Table['names']): Row {
  return { values: [...row.values, ...values], names: [...row.names, ...values.map((_, i) => names[i])] }
}

/** Several arguments for one command. Their names would be ambiguous. */
function bunched(rows: readonly Row[], size: number): readonly Row[] {
  return Array.from({ length: Math.ceil(rows.length / size) }, (_, i) => ({
    values: rows.slice(i * size, (i + 1) * size).flatMap(({ values }) => values),
    names: []
  }))
}

async function readTable(
  source: InputSource,
  options: InputOptions,
  filesOf: (paths: readonly string[]) => Promise<readonly Value[]>
): Promise<Table> {
  const names: readonly string[] = []
  switch (source.kind) {
    case 'files':
      return { rows: (await filesOf(source.paths)).map(value => [value]), names, isLinked: false }
    case 'axis':
      return { rows: source.values.map(value => [{ text: value }]), names: [source.name], isLinked: false }
    case 'values':
      return tableOf(
        source.values.map(value => [value]),
        options.header === true,
        source.isLinked
      )
    case 'rows': {
      const { file } = source
      const content = await contentOf(file, options)
      const { delimiter, skipped } = tableHead(Buffer.from(content.slice(0, HEAD_BYTES)), file, {
        delimiter: delimiterOf(file)
      })
      const [names = [], ...rows] = records(content, delimiter, file, skipped)
      return tableOf([names.map(name => name.trim()), ...rows], true, false)
    }
    case 'lines': {
      const content = await contentOf(source.file, options)
      const rows =
        options.csv === true ? records(content, options.colsep ?? ',', source.file) : columns(content, options)
      return tableOf(rows, options.header === true, source.isLinked)
    }
  }
}

function tableOf(rows: readonly (readonly string[])[], hasHeader: boolean, isLinked: boolean): Table {
  const [names = [], ...rest] = hasHeader ? rows : [[], ...rows]
  // else a shell drops them once the value has its quotes: "${}" would run a "\0(…)"
  return { rows: rest.map(row => row.map(value => ({ text: value.replaceAll('\0', '') }))), names, isLinked }
}

/** Records of a table in CSV. Every one must have as many columns as the first: `{3}` would mean something else. */
function records(content: string, delimiter: string, file: string, skipped = 0): readonly (readonly string[])[] {
  const { data, errors } = Papa.parse<string[]>(content.replaceAll(/\r\n?/g, '\n'), {
    delimiter,
    newline: '\n',
    skipEmptyLines: 'greedy',
    skipFirstNLines: skipped
  })
  const [error] = errors
  const uneven = data.findIndex(row => row.length !== data[0]?.length)
  if (error === undefined && uneven === -1) return data
  throw new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    error === undefined
      ? `record ${uneven + 1} of ${file} has ${data[uneven]?.length ?? 0} columns, ` +
          `and the first has ${data[0]?.length ?? 0}`
      : `record ${(error.row ?? 0) + 1} of ${file} is damaged: ${error.message}`,
    { remedy: 'correct the table, or take its lines as they are with --lines' }
  )
}

function columns(content: string, { delimiter = '\n', colsep }: InputOptions): readonly (readonly string[])[] {
  const lines = content.split(delimiter).map(line => (delimiter === '\n' ? line.replace(/\r$/, '') : line))
  const separator = colsep === undefined ? undefined : new RegExp(colsep)
  return lines.filter(line => line !== '').map(line => (separator === undefined ? [line] : line.split(separator)))
}

async function contentOf(file: string, { stdin = process.stdin }: InputOptions): Promise<string> {
  let bytes: Buffer
  try {
    bytes = await buffer(file === '-' ? stdin : fileBytes(resolve(file)))
  } catch (error) {
    throw unreadable(file, error)
  }
  checkUtf8(bytes, file === '-' ? 'standard input' : file)
  return bytes.toString('utf8').replace(/^\uFEFF/, '')
}
