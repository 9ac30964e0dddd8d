import { NightshiftError } from '../../../model/errors.ts'
import { MAX_INPUTS, tooManyInputs } from './limits.ts'
import { userRegExp } from './modifiers.ts'
import type { Value } from './replacement.ts'
import type { InputOptions } from './input-options.ts'

/** Where values come from. A linked source is paired with the one before it. The file `-` is standard input. */
export type InputSource =
  | { readonly kind: 'files'; readonly paths: readonly string[] }
  | { readonly kind: 'values'; readonly values: readonly string[]; readonly isLinked?: boolean }
  | { readonly kind: 'lines'; readonly file: string; readonly isLinked?: boolean; readonly skipsEmpty?: boolean }
  | { readonly kind: 'rows'; readonly file: string }
  | { readonly kind: 'axis'; readonly name: string; readonly values: readonly string[] }

/** One combination of values. */
export interface Row {
  readonly values: readonly Value[]
  /** by position; empty where no column has a name */
  readonly names: readonly (string | undefined)[]
}

export type FindFiles = (paths: readonly string[]) => Promise<readonly Value[]>

/** Splits words at `:::`, `::::`, `:::+` and `::::+`. */
export function separated(words: readonly string[]): {
  readonly before: readonly string[]
  readonly sources: readonly InputSource[]
} {
  const starts = words.flatMap((word, i) => (/^:{3,4}\+?$/.test(word) ? [i] : []))
  const sources = starts.flatMap((start, i): readonly InputSource[] => {
    const [separator = '', ...values] = words.slice(start, starts[i + 1])
    const isLinked = separator.endsWith('+')
    if (separator.startsWith('::::')) return values.map(file => ({ kind: 'lines', file, isLinked }))
    return [{ kind: 'values', values, isLinked }]
  })
  return { before: words.slice(0, starts[0]), sources }
}

/** Parses `size=1,2,3`. */
export function gridAxis(given: string): InputSource {
  const [, name, values] = /^([^=]+)=(.+)$/s.exec(given) ?? []
  if (name === undefined || values === undefined)
    throw new NightshiftError('NS_E_USAGE', `"${given}" is not a grid axis`, { remedy: 'write --grid size=1,2,3' })
  return { kind: 'axis', name, values: values.split(',') }
}

/** The Cartesian product of the sources, with the last one changing fastest. */
export async function readInputs(
  sources: readonly InputSource[],
  options: InputOptions,
  findFiles: FindFiles
): Promise<readonly Row[]> {
  const isLinked = (i: number): boolean => {
    const source = i > 0 ? sources[i] : undefined
    return source !== undefined && (options.link === true || ('isLinked' in source && source.isLinked === true))
  }
  const factors: (readonly Row[])[] = []
  for (const [i, source] of sources.entries()) {
    let rows = await readSource(source, options, findFiles)
    // dropping a line of a linked source would shift every later pair
    if (source.kind === 'lines' && source.skipsEmpty === true && !isLinked(i) && !isLinked(i + 1))
      rows = rows.filter(({ values }) => values.length > 1 || values[0]?.text !== '')
    factors.push(isLinked(i) ? zip(factors.pop() ?? [], rows, options.link === true) : rows)
  }
  const rows = combine(factors)
  return options.runIfEmpty === false ? rows.filter(({ values }) => values.some(({ text }) => /\S/.test(text))) : rows
}

export function combine(factors: readonly (readonly Row[])[]): readonly Row[] {
  const count = factors.reduce((product, { length }) => product * length, 1)
  if (count === 0 || factors.length === 0) return []
  if (count > MAX_INPUTS) throw tooManyInputs(`the input has ${count} combinations`)
  return factors.reduce((left, right) => left.flatMap(a => right.map(b => concat(a, b))))
}

export function zip(left: readonly Row[], right: readonly Row[], wraps: boolean): readonly Row[] {
  const shorter = Math.min(left.length, right.length)
  const length = wraps && shorter > 0 ? Math.max(left.length, right.length) : shorter
  return Array.from({ length }, (_, i) => concat(left[i % left.length] as Row, right[i % right.length] as Row))
}

function concat(a: Row, b: Row): Row {
  const names = b.names.length === 0 ? a.names : [...a.values.map((_, i) => a.names[i]), ...b.names]
  return { values: [...a.values, ...b.values], names }
}

async function readSource(source: InputSource, options: InputOptions, findFiles: FindFiles): Promise<readonly Row[]> {
  if (source.kind === 'files') return (await findFiles(source.paths)).map(value => ({ values: [value], names: [] }))
  if (source.kind === 'axis') return toRows([[source.name], ...source.values.map(value => [value])], true)
  const hasHeader = options.header === true
  if (source.kind === 'values') return toRows(splitColumns(source.values, options), hasHeader)
  const { readCsv, readList, readTable } = await import('./input-files.ts')
  if (source.kind === 'rows') return toRows(trimmed(await readTable(source.file, options), options.trim), true)
  const records =
    options.csv === true
      ? trimmed(await readCsv(source.file, options), options.trim)
      : splitColumns(await readList(source.file, options), options)
  return toRows(records.slice(options.skipFirstLine === true ? 1 : 0), hasHeader)
}

function toRows(records: readonly (readonly string[])[], hasHeader: boolean): readonly Row[] {
  const names = hasHeader ? (records[0] ?? []).map(name => name.trim()) : []
  return records.slice(hasHeader ? 1 : 0).map(fields => ({
    // a shell drops null bytes after quoting was decided, so "${}" would run "\0(…)"
    values: [...fields, ...names.slice(fields.length).fill('')].map(field => ({ text: field.replaceAll('\0', '') })),
    names
  }))
}

function splitColumns(lines: readonly string[], options: InputOptions): readonly (readonly string[])[] {
  const { header, trim = options.colsep === undefined ? 'n' : 'lr' } = options
  const colsep = options.colsep ?? (header === true && lines[0]?.includes('\t') === true ? '\t' : undefined)
  const separator = colsep === undefined ? undefined : userRegExp(colsep)
  const records = lines.map(line => (separator === undefined ? [line] : line.split(separator)))
  return trimmed(records, trim)
}

function trimmed(records: readonly (readonly string[])[], trim = 'n'): readonly (readonly string[])[] {
  return records.map(fields =>
    fields
      .map((field = '') => (trim.includes('l') ? field.trimStart() : field))
      .map(field => (trim.includes('r') ? field.trimEnd() : field))
  )
}
