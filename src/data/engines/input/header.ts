import { findColumn, splitFields } from './fields.ts'
import { finalEnds, LF } from './records.ts'
import { badInput } from './streams.ts'
import { type Lose, lossHandler } from '../losses.ts'
import type { Warn } from '../warnings.ts'
import { bomLength } from './text.ts'

// Detects a table's delimiter and header row from the start of the file.

export interface HeaderOptions {
  readonly delimiter?: string | undefined
  /** false if the first row is data */
  readonly header?: boolean | undefined
  /** nobody has said that there is a header, so refuse one that looks like data */
  readonly isHeaderAssumed?: boolean
  /** lines above the header; detected if not given */
  readonly skip?: number | undefined
  /** a sibling file: one that starts with the same header is read the same way, however few rows it has */
  readonly usual?: { readonly header: Buffer; readonly delimiter: string } | undefined
  /** columns that the user has named, which settle a tie between delimiters */
  readonly columns?: readonly string[] | undefined
  /** in doubt take the first row rather than refuse */
  readonly isLenient?: boolean
  /** see losses.ts */
  readonly lossy?: boolean | undefined
  readonly warn?: Warn | undefined
}

export interface Layout {
  readonly delimiter: string
  /** bytes and lines above the header */
  readonly offset: number
  readonly skippedLines: number
  /** whether those are just a spreadsheet's "sep=;" line */
  readonly hasOnlyHint: boolean
}

interface Row {
  readonly offset: number
  readonly fields: readonly string[]
  /** number of fields up to the last that is not empty */
  readonly extent: number
  readonly followsBlank: boolean
}

/** The sample as one delimiter splits it. */
interface Candidate {
  readonly delimiter: string
  /** without blank ones */
  readonly rows: readonly Row[]
  readonly headerIndex: number
  /** true if the rows above `headerIndex` may as well be the start of a one-column table */
  readonly isDoubtful: boolean
}

const SAMPLE_ROWS = 100
/** In order of preference: a comma is more often part of a value than a tab or semicolon is. */
const DELIMITERS = ['\t', ';', ',', '|']

/** @throws NS_E_INPUT_UNREADABLE if it is unclear which row is the header */
export function detectLayout(head: Buffer, file: string, options: HeaderOptions): Layout {
  const { usual } = options
  if (usual?.header.at(-1) === LF && head.subarray(0, usual.header.length).equals(usual.header) && !options.skip)
    return { delimiter: usual.delimiter, offset: 0, skippedLines: 0, hasOnlyHint: false }
  const bom = bomLength(head)
  const [hint = '', hinted] = /^"?sep=([^\r\n])"?(?:\r\n?|\n)/i.exec(head.toString('latin1', bom, 16)) ?? []
  const lineEnds = (bytes: Buffer): number[] => finalEnds(bytes, { splitsAtCr: true })
  const { skip = 0, header = true } = options
  const start = skip > 0 ? (lineEnds(head)[skip - 1] ?? head.length) : bom + hint.length
  const known = hinted ?? options.delimiter
  const detectsTitle = header && options.skip === undefined
  const candidates = (known === undefined ? DELIMITERS : [known]).map((delimiter): Candidate => {
    const rows = sampleRows(head, start, delimiter)
    return { delimiter, rows, ...(detectsTitle ? findHeader(rows) : FIRST_ROW) }
  })
  const best = bestOf(candidates, options.columns)
  if (best.isDoubtful && options.isLenient === true) return detectLayout(head, file, { ...options, skip: 0 })
  if (detectsTitle) reportTitle(best, file, options)
  if (header && options.isHeaderAssumed === true) checkHeaderIsNoData(best, file, lossHandler(options, options.warn))
  const found = header ? (best.rows[best.headerIndex]?.offset ?? start) : start
  const offset = found === bom ? 0 : found
  return {
    delimiter: best.delimiter,
    offset,
    skippedLines: offset === 0 ? 0 : lineEnds(head.subarray(0, offset)).length,
    hasOnlyHint: hint !== '' && skip === 0 && offset === start
  }
}

function sampleRows(head: Buffer, start: number, delimiter: string): readonly Row[] {
  const rows: Row[] = []
  let [offset, followsBlank] = [start, false]
  for (const end of finalEnds(head.subarray(start), { delimiter, splitsAtCr: true, maxRecords: 2 * SAMPLE_ROWS })) {
    const fields = splitFields(head.toString('utf8', offset, start + end), delimiter)
    const extent = fields.findLastIndex(field => field.trim() !== '') + 1
    if (extent > 0 && rows.push({ offset, fields, extent, followsBlank }) === SAMPLE_ROWS) break
    followsBlank = extent === 0
    offset = start + end
  }
  return rows
}

const FIRST_ROW = { headerIndex: 0, isDoubtful: false }

/** Numbers and dates, except years, which often name columns. */
const isValue = (field: string): boolean => /^[-+$€£]?\d[\d\s.,:/TZ+%-]*$/.test(field.trim()) && !isYear(field)
const isYear = (field: string): boolean => /^(19|20)\d\d$/.test(field)

const isNumeric = (field: string): boolean =>
  isValue(field) || /^[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?$/i.test(field.trim())

/** Years may name columns, but not all of them, and not one that holds years. */
function checkHeaderIsNoData({ rows, headerIndex, delimiter }: Candidate, file: string, lose: Lose): void {
  const [names = [], below = []] = [rows[headerIndex]?.fields, rows[headerIndex + 1]?.fields]
  const isData = (name: string, i: number): boolean => (isYear(name) ? isYear(below[i] ?? '') : isNumeric(name))
  const filled = names.filter(name => name.trim() !== '')
  if (filled.length === 0 || !(names.some(isData) || filled.every(isNumeric))) return
  lose(
    `the first row of ${file} could be its header or data: ${JSON.stringify(names.join(delimiter).slice(0, 100))}`,
    'give it a header without numbers or dates',
    'set the engine parameter "header": to true if that row names the columns, and to false if it is data'
  )
}

/** The header is the first row as wide as the data. Narrower rows above it are a title, given some evidence. */
function findHeader(rows: readonly Row[]): Pick<Candidate, 'headerIndex' | 'isDoubtful'> {
  const extents = rows.map(({ extent }) => extent).filter(extent => extent > 1)
  const median = extents.sort((a, b) => a - b)[extents.length >> 1] ?? 0
  const isComment = ({ fields, extent }: Row): boolean => extent > median && fields[0]?.startsWith('# ') === true
  const headerIndex = rows.findIndex(row => row.extent >= median && !isComment(row))
  const [first, header, next] = [rows[0], rows[headerIndex], rows[headerIndex + 1]]
  if (headerIndex < 1 || first === undefined || header === undefined || next === undefined) return FIRST_ROW
  if (consistency(rows.slice(headerIndex)) < 0.6 || hasDecimalCommas(rows)) return FIRST_ROW
  // quotes and control characters suggest data, or a wrong delimiter
  const hasNames =
    !header.fields.some(field => isValue(field) || /^\s+$|"/.test(field)) &&
    new Set(header.fields).size >= header.extent
  const hasValuesBelow = next.fields.some((field, i) => isValue(field) && header.fields[i] !== '')
  const isPhrase = first.fields.some(field => /[ #:]|^\d/.test(field))
  // several plain words are a header, whatever follows
  if (first.extent > 1 && !isPhrase) return FIRST_ROW
  const isSetOff = header.followsBlank && (first.extent === 1 || (isPhrase && first.extent < header.extent - 1))
  if (hasNames && (isSetOff || hasValuesBelow)) return { headerIndex, isDoubtful: false }
  if (first.extent > 1) return FIRST_ROW
  const isTitle = header.extent > 2 || isPhrase
  const isProse = header.fields.some(field => field.startsWith(' '))
  return { headerIndex, isDoubtful: !hasNames || !isTitle || isProse }
}

/** One column of numbers such as 1,5 looks like two. */
function hasDecimalCommas([first, ...rows]: readonly Row[]): boolean {
  return (
    first?.fields.length === 1 &&
    rows.some(({ fields }) => fields.length === 2) &&
    rows.every(({ fields }) => /^-?[\d.]+(,\d+)?$/.test(fields.join(',')))
  )
}

/** The share of rows with as many fields as the first. */
const consistency = (rows: readonly Row[]): number =>
  rows.filter(({ fields }) => fields.length === rows[0]?.fields.length).length / rows.length

function bestOf(candidates: readonly Candidate[], columns: readonly string[] = []): Candidate {
  const namesOf = ({ rows, headerIndex }: Candidate): readonly string[] => rows[headerIndex]?.fields ?? []
  // a wrong delimiter cuts through quotes, or hides a column
  const flaws = (candidate: Candidate): number =>
    Number(namesOf(candidate).some(name => name.includes('"'))) +
    columns.filter(name => findColumn(namesOf(candidate), name) < 0).length
  const width = (candidate: Candidate): number => namesOf(candidate).length
  const score = ({ rows, headerIndex, isDoubtful }: Candidate): number =>
    isDoubtful ? 0 : consistency(rows.slice(headerIndex))
  const [best] = candidates
    .filter(candidate => width(candidate) > 1)
    .sort((a, b) => score(b) - score(a) || a.headerIndex - b.headerIndex || flaws(a) - flaws(b) || width(b) - width(a))
  // one column: take a delimiter that splits no row
  const whole = [',', ';', '\t'].flatMap(mark =>
    candidates.filter(({ delimiter, rows }) => delimiter === mark && rows.every(({ fields }) => fields.length === 1))
  )
  return best ?? whole[0] ?? (candidates[0] as Candidate)
}

function reportTitle(
  { rows, headerIndex, isDoubtful, delimiter }: Candidate,
  file: string,
  { warn, isLenient }: HeaderOptions
): void {
  const quote = (index: number): string => JSON.stringify(rows[index]?.fields.join(delimiter).slice(0, 100))
  const remedies = [
    'remove the lines above the header',
    'give their number in the engine parameter "skip" (0 for none)'
  ] as const
  if (isDoubtful) throw badInput(`the header of ${file} could be ${quote(0)} or ${quote(headerIndex)}`, ...remedies)
  // group names stand above the column names, with gaps; a single gap is just an unnamed column
  const { fields = [], extent = 0 } = rows[headerIndex] ?? {}
  const gaps = fields.slice(0, extent).flatMap((name, i) => (name === '' && i > 0 ? [i + 1] : []))
  if (gaps.length > 1 && isLenient !== true)
    throw badInput(
      `columns ${gaps.slice(0, 10).join(', ')} of ${file} have no name in ${quote(headerIndex)}`,
      ...remedies
    )
  if (headerIndex > 0) warn?.(`${file}: skipped the title ${quote(0)} above the header ${quote(headerIndex)}`)
}
