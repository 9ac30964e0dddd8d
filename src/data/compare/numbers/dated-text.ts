import { LINE_FILTERS, MAX_DATED_LINES } from '../../../model/through-commands.ts'
import { both, type FileDifference, type FilePair, type MeasuredColumn, Mismatch, SILENT } from '../pair.ts'
import { READ_BLOCK_BYTES, type Region } from '../region.ts'
import { withUnpacked } from '../scratch.ts'
import { compareText } from './text.ts'

type Filter = keyof typeof LINE_FILTERS

/** Compares text. If a comment or a date differs, it also finds out whether the rest would be equal. */
export async function compareDatedText(pair: FilePair): Promise<void> {
  const { findings, lines, columns } = await findingsOf(pair)
  const [first] = findings
  const format = pair.rule.through === undefined ? filterFor(pair.regions[0], lines) : undefined
  if (first === undefined || format === undefined) {
    for (const column of columns) pair.measure(column)
    for (const finding of findings) pair.report(finding)
    return
  }
  const { tolerance: _, noise: __, ...located } = first
  pair.report({ ...located, severity: 'uncertain', format })
  const streams = both(pair.regions, region => withoutLines(region, LINE_FILTERS[format]))
  await withUnpacked(streams, async regions => {
    const rest = await findingsOf({ ...pair, ...SILENT, regions })
    for (const column of rest.columns) pair.measure(column)
    for (const finding of rest.findings)
      pair.report({ ...finding, numberLine: undefined, place: `${finding.place} (without ${NAMES[format]})` })
  })
}

const NAMES: Readonly<Record<Filter, string>> = { vcf: 'the header', comments: 'comments', dates: 'dated lines' }

interface Findings {
  readonly findings: FileDifference[]
  /** the numbers of their lines */
  readonly lines: Set<number>
  readonly columns: MeasuredColumn[]
}

async function findingsOf(pair: FilePair): Promise<Findings> {
  const found: Findings = { findings: [], lines: new Set(), columns: [] }
  const report = ({ line, ...finding }: FileDifference): void => {
    found.findings.push(finding)
    const number = line ?? finding.numberLine
    if (number !== undefined) found.lines.add(number)
  }
  try {
    await compareText({ ...pair, report, measure: it => found.columns.push(it) })
  } catch (error) {
    if (!(error instanceof Mismatch)) throw error
    report(error.finding)
  }
  return found
}

/** The filter that drops the line of a finding, and keeps the substance of the file. */
function filterFor(region: Region, wanted: ReadonlySet<number>): Filter | undefined {
  if (wanted.size === 0) return undefined
  const filters = [region.text(0, 16) === '##fileformat=VCF' ? 'vcf' : 'comments', 'dates'] as const
  return filters.find(filter => {
    let [number, dropped, kept, isHit] = [0, 0, 0, false]
    for (const line of linesOf(region)) {
      const isDropped = LINE_FILTERS[filter].test(line)
      number++
      isHit ||= isDropped && wanted.has(number)
      if (isDropped) dropped++
      else kept++
    }
    return isHit && kept > 0 && (filter !== 'dates' || dropped <= Math.min(MAX_DATED_LINES, kept))
  })
}

/** With their ends, as Latin-1. A very long line comes in pieces. */
function* linesOf(region: Region): Generator<string> {
  for (let at = 0; at < region.size;) {
    const block = region.text(at, READ_BLOCK_BYTES)
    const end = block.lastIndexOf('\n') + 1 || block.length
    yield* block.slice(0, end).match(/[^\n]*\n|[^\n]+/g) ?? []
    at += end
  }
}

function* withoutLines(region: Region, filter: RegExp): Generator<Uint8Array> {
  let kept = ''
  for (const line of linesOf(region)) {
    if (!filter.test(line)) kept += line
    if (kept.length < READ_BLOCK_BYTES) continue
    yield Buffer.from(kept, 'latin1')
    kept = ''
  }
  yield Buffer.from(kept, 'latin1')
}
