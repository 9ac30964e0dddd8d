import { join } from 'node:path'
import type { CompareSettings, Comparison, Difference } from '../../model/comparison.ts'
import { compareGzip } from './archives/gzip.ts'
import { compareTar } from './archives/tar.ts'
import { compareZip } from './archives/zip.ts'
import { FileFindings, joined } from './findings.ts'
import { GZIPPED_FORMATS, throughFormatOf } from './formats.ts'
import { containerOf } from './media/containers.ts'
import { compareMedia } from './media/media.ts'
import { compareNpy, compareSafetensors } from './numbers/arrays.ts'
import { binaryDifference } from './numbers/binary.ts'
import { compareDatedText } from './numbers/dated-text.ts'
import { compareParquet } from './numbers/parquet.ts'
import {
  type Both,
  both,
  type FilePair,
  Mismatch,
  MissingTool,
  type FormatReader,
  type Reporter,
  SILENT
} from './pair.ts'
import { firstDifferingByte, Malformed, Unsupported } from './region.ts'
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
  let comparison: Comparison = { largest: [] }
  for (const name of paths) {
    const findings = new FileFindings(name)
    const { report, accept, skip, measure } = findings
    const rule = ruleOf(name)
    const pair = { name, rule, demandsIdentity: rule.tolerance === 0, report, accept, skip, measure }
    const files = both(dirs, dir => join(dir, name))
    await withFiles(files, async regions => await comparePair({ ...pair, regions }, 0))
    comparison = joined(comparison, findings.comparison())
  }
  return comparison
}

async function comparePair(pair: Omit<FilePair, 'compareMember'>, depth: number, chosen?: FormatReader): Promise<void> {
  const { name, regions, report } = pair
  const offset = firstDifferingByte(...regions)
  if (offset === undefined) return
  const [expected, actual] = both(regions, region => region.read(offset, 8).toString('hex') || 'the end')
  const byBytes = { place: `byte ${offset}`, expected, actual }
  const heads = both(regions, region => region.text(0, HEAD_BYTES))
  const [format, otherFormat] = both(heads, head => throughFormatOf(name, head))
  const unknown = {
    ...byBytes,
    severity: 'uncertain',
    format: format === otherFormat && pair.rule.through === undefined ? format : undefined
  } as const
  const [reader, otherReader] = both(heads, head => chosen ?? readerOf(name, head))
  if (depth > MAX_ARCHIVE_DEPTH) return report(unknown)
  if ((reader ?? otherReader) === undefined) {
    const binary = (format ?? otherFormat) === undefined ? binaryDifference(regions) : undefined
    return report(binary === undefined ? unknown : { ...byBytes, severity: 'near', ...binary })
  }
  if (reader === undefined || reader !== otherReader)
    return report({ ...byBytes, ...blame([reader === undefined, otherReader === undefined]) })
  const compareMember: FilePair['compareMember'] = async (member, inner, read) => {
    const named = member === '' ? { name: name.replace(/\.gz$/i, '') } : { name: member, isMember: true }
    await comparePair({ ...pair, ...within(member, pair), ...named, regions: inner }, depth + 1, read)
  }
  try {
    await reader({ ...pair, compareMember })
  } catch (error) {
    if (error instanceof Mismatch) report(error.finding)
    else if (error instanceof MissingTool) report({ ...byBytes, severity: 'uncertain', missing: error.tool })
    else if (error instanceof Unsupported) report(unknown)
    else if (isMalformed(error)) {
      const sides = [await isUnreadable(reader, pair, 0), await isUnreadable(reader, pair, 1)] as const
      const which = sides[0] === sides[1] ? 'the files' : `the ${sides[0] ? 'first' : 'second'} file`
      report({ ...byBytes, place: `${byBytes.place} (cannot read ${which}: ${error.message})`, ...blame(sides) })
    } else throw error
  }
}

/** Reading past the end of a truncated header throws a RangeError. */
function isMalformed(error: unknown): error is Error {
  return error instanceof Malformed || error instanceof RangeError || error instanceof SyntaxError
}

/** Readers take both files in step, so comparing one with itself shows whether an error was its own. */
async function isUnreadable(
  reader: FormatReader,
  pair: Omit<FilePair, 'compareMember'>,
  side: 0 | 1
): Promise<boolean> {
  const region = pair.regions[side]
  try {
    await reader({ ...pair, ...SILENT, regions: [region, region], compareMember: async () => undefined })
    return false
  } catch (error) {
    if (isMalformed(error) || error instanceof Unsupported) return true
    throw error
  }
}

/** A baseline that cannot be read may be valid in a way that the comparator does not know. */
function blame([isFirst, isSecond]: Both<boolean>): Pick<Difference, 'severity' | 'unreadable'> {
  if (isFirst) return { severity: 'uncertain', unreadable: isSecond ? 'both' : 'expected' }
  return isSecond ? { severity: 'different', unreadable: 'actual' } : { severity: 'different' }
}

/** Reports the findings in a member as those of its archive. A command for a member does not read the archive. */
function within(member: string, { report, accept, skip, measure }: Reporter): Reporter {
  const prefix = member === '' ? '' : `${member}, `
  const inMember = member === '' ? {} : { numberLine: undefined }
  return {
    report: ({ format, noise, ...finding }) => {
      const outer = member === '' ? GZIPPED_FORMATS[format ?? ''] : undefined
      const remedy = format !== undefined && outer === undefined ? {} : { format: outer, noise }
      report({ ...finding, ...remedy, place: prefix + finding.place, ...inMember })
    },
    accept: found => accept({ ...found, place: prefix + found.place }),
    skip: part => skip(prefix + part),
    measure
  }
}

/** Formats are recognized by content, since an app may give its files any name. */
function readerOf(name: string, head: string): FormatReader | undefined {
  const isBinary = /[\0-\x07\x0e-\x1a]/.test(head)
  // a long FITS header looks like text
  if (!isBinary) return throughFormatOf(name, head) === 'fits' ? undefined : compareDatedText
  if (head.startsWith('\x1f\x8b\x08')) return compareGzip
  if (head.startsWith('PK\x03\x04')) return compareZip
  if (head.startsWith('\x93NUMPY')) return compareNpy
  if (head.startsWith('PAR1')) return compareParquet
  if (head.startsWith('ustar', 257)) return compareTar
  if (head.startsWith('\0\0\0\0{"', 4)) return compareSafetensors
  return containerOf(head) === undefined ? undefined : compareMedia
}
