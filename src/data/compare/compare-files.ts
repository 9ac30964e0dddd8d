import { join } from 'node:path'
import {
  type CompareSettings,
  type Comparison,
  type Difference,
  MAX_DIFFERENCE_CHARS,
  MAX_REPORTED_FILES,
  relativeSize,
  SEVERITIES
} from '../../model/comparison.ts'
import { compareGzip } from './archives/gzip.ts'
import { compareTar } from './archives/tar.ts'
import { compareZip } from './archives/zip.ts'
import { containerOf } from './media/containers.ts'
import { compareMedia } from './media/media.ts'
import { compareNpy, compareSafetensors } from './numbers/arrays.ts'
import { compareParquet } from './numbers/parquet.ts'
import { compareText } from './numbers/text.ts'
import { type Both, both, type FilePair, type FileDifference, Mismatch, MissingTool } from './pair.ts'
import { firstDifferingByte, Malformed, type Region, Unsupported } from './region.ts'
import { ruleFinder } from './rules.ts'
import { withFiles } from './scratch.ts'

const MAX_ARCHIVE_DEPTH = 6
const HEAD_BYTES = 8192

/** Compares the files with these paths, which both directories have. */
export async function compareFiles(
  dirs: Both<string>,
  paths: readonly string[],
  settings: CompareSettings
): Promise<Comparison> {
  const ruleOf = ruleFinder(settings)
  const largest = new Map<string, Difference>()
  let first: Difference | undefined
  for (const name of paths) {
    const report = (finding: FileDifference): void => {
      const difference = printable({ ...finding, file: name })
      const known = largest.get(name)
      first ??= difference
      if (known === undefined || largestFirst(difference, known) < 0) largest.set(name, difference)
    }
    const files = both(dirs, dir => join(dir, name))
    await withFiles(files, async regions => await comparePair({ name, regions, rule: ruleOf(name), report }, 0))
  }
  return { first, largest: [...largest.values()].sort(largestFirst).slice(0, MAX_REPORTED_FILES) }
}

function largestFirst(a: Difference, b: Difference): number {
  const bySeverity = SEVERITIES.indexOf(b.severity) - SEVERITIES.indexOf(a.severity)
  return bySeverity || (relativeSize(a) === relativeSize(b) ? 0 : relativeSize(b) - relativeSize(a))
}

function printable(difference: Difference): Difference {
  const cut = (text: string): string => text.slice(0, MAX_DIFFERENCE_CHARS).toWellFormed()
  const { file, place, expected, actual } = difference
  return { ...difference, file: cut(file), place: cut(place), expected: cut(expected), actual: cut(actual) }
}

async function comparePair(pair: Omit<FilePair, 'compareMember'>, depth: number): Promise<void> {
  const { name, regions, rule, report } = pair
  const offset = firstDifferingByte(...regions)
  if (offset === undefined) return
  const [expected, actual] = both(regions, region => region.read(offset, 8).toString('hex') || 'the end')
  const byBytes = { place: `byte ${offset}`, expected, actual }
  const [reader, otherReader] = both(regions, readerOf)
  if (reader !== otherReader || depth > MAX_ARCHIVE_DEPTH) return report({ ...byBytes, severity: 'different' })
  if (reader === undefined) return report({ ...byBytes, severity: 'uncertain' })
  const compareMember: FilePair['compareMember'] = async (member, inner) => {
    const within = (finding: FileDifference): void => report({ ...finding, place: `${member}, ${finding.place}` })
    const named = member === '' ? { name: name.replace(/\.gz$/i, ''), report } : { name: member, report: within }
    await comparePair({ ...named, regions: inner, rule }, depth + 1)
  }
  try {
    await reader({ ...pair, compareMember })
  } catch (error) {
    if (error instanceof Mismatch) report(error.finding)
    else if (error instanceof MissingTool) report({ ...byBytes, severity: 'near', missing: error.tool })
    else if (error instanceof Unsupported) report({ ...byBytes, severity: 'uncertain' })
    // reading past the end of a truncated header throws a RangeError
    else if (error instanceof Malformed || error instanceof RangeError || error instanceof SyntaxError)
      report({ ...byBytes, place: `${byBytes.place} (one file is malformed: ${error.message})`, severity: 'different' })
    else throw error
  }
}

/** Formats are recognized by content, since an app may give its files any name. */
function readerOf(region: Region): ((pair: FilePair) => Promise<void>) | undefined {
  const head = region.text(0, HEAD_BYTES)
  const isBinary = /[\0-\x07\x0e-\x1a]/.test(head)
  if (!isBinary) return compareText
  if (head.startsWith('\x1f\x8b\x08')) return compareGzip
  if (head.startsWith('PK\x03\x04')) return compareZip
  if (head.startsWith('\x93NUMPY')) return compareNpy
  if (head.startsWith('PAR1')) return compareParquet
  if (head.startsWith('ustar', 257)) return compareTar
  if (head.startsWith('\0\0\0\0{"', 4)) return compareSafetensors
  return containerOf(head) === undefined ? undefined : compareMedia
}
