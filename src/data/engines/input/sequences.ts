import { extensionOf } from './file-names.ts'
import { CR, isBlank, LF, MAX_RECORD_BYTES, type RecordBlock } from './records.ts'
import { badInput } from './streams.ts'
import { bomLength } from './text.ts'

// FASTA and FASTQ, whose records span several lines.

export type SequenceFormat = 'fasta' | 'fastq'

export function sequenceFormatOf(path: string): SequenceFormat | undefined {
  const extension = extensionOf(path)
  if (/^\.(fastq|fq)$/.test(extension)) return 'fastq'
  return /^\.(fasta|fas|fa|fna|faa|ffn|frn|mpfa)$/.test(extension) ? 'fasta' : undefined
}

/** Other files have these extensions too, such as Persian text in `.fa`. */
export const hasRecordStart = (head: Buffer, format: SequenceFormat): boolean =>
  (format === 'fasta' ? /^\uFEFF?>/m : /^\uFEFF?@/m).test(head.toString())

/** Sees each line in turn, and says whether a record starts with it. */
type StartTest = (bytes: Buffer, start: number, end: number) => boolean

const [GREATER, AT, PLUS] = [0x3e, 0x40, 0x2b]

const isFastaStart: StartTest = (bytes, start) => bytes[start] === GREATER

/** A line of qualities may start with "@" too, so the lines of each record have to be followed. */
function fastqStarts(file: string): StartTest {
  let expected: 'name' | 'sequence' | 'quality' = 'name'
  let [number, bases, sequenceLines] = [0, 0, 0]
  return (bytes, start, end) => {
    number++
    while (end > start && (bytes[end - 1] === LF || bytes[end - 1] === CR)) end--
    if (expected === 'quality') {
      bases -= end - start
      if (bases <= 0 || sequenceLines <= 1) expected = 'name'
    } else if (expected === 'sequence') {
      if (bytes[start] === PLUS) expected = 'quality'
      else {
        bases += end - start
        sequenceLines++
      }
    } else if (bytes[start] === AT) {
      expected = 'sequence'
      bases = 0
      sequenceLines = 0
      return true
    } else if (!isBlank(bytes, '', start, end))
      throw badInput(
        `line ${number} of ${file} should start a FASTQ record with "@"`,
        'correct the record before it',
        'cut the file by plain lines instead (format "lines")'
      )
    return false
  }
}

/**
 * Groups lines into records. What precedes the first record belongs to it. A record too long to hold in memory, such as
 * a chromosome, comes in several blocks.
 * @param countsLines whether a record counts as its number of lines instead of as one
 */
export async function* sequenceBlocks(
  lines: AsyncIterable<RecordBlock>,
  format: SequenceFormat,
  file: string,
  countsLines: boolean
): AsyncIterable<RecordBlock> {
  const isStart = format === 'fasta' ? isFastaStart : fastqStarts(file)
  /** the part of the current record that earlier blocks had */
  let held: Buffer[] = []
  let [heldBytes, lineCount, records] = [0, 0, 0]
  let isContinued = false
  const takeCount = (): number => {
    const count = countsLines ? lineCount : Number(!isContinued)
    lineCount = 0
    return count
  }
  const takeHeld = (): RecordBlock => {
    const block = { bytes: Buffer.concat(held), ends: [heldBytes], counts: [takeCount()], isContinued }
    held = []
    heldBytes = 0
    isContinued = false
    return block
  }
  const hold = (bytes: Buffer): void => {
    held.push(bytes)
    heldBytes += bytes.length
  }
  for await (const { bytes, ends: lineEnds } of lines) {
    const [ends, counts] = [[] as number[], [] as number[]]
    let first: number | undefined
    let start = 0
    for (const end of lineEnds) {
      const content = records === 0 && start === 0 ? bomLength(bytes) : start
      if (isStart(bytes, content, end) && records++ > 0) {
        if (first === undefined) {
          first = start
          hold(bytes.subarray(0, start))
          const block = takeHeld()
          if (block.bytes.length > 0) yield block
        } else {
          ends.push(start - first)
          counts.push(takeCount())
        }
      }
      lineCount++
      start = end
    }
    const whole = (first ?? 0) + (ends.at(-1) ?? 0)
    if (ends.length > 0) yield { bytes: bytes.subarray(first, whole), ends, counts }
    hold(bytes.subarray(whole))
    if (heldBytes < MAX_RECORD_BYTES) continue
    if (records === 0) throw noRecords(format, file)
    yield takeHeld()
    isContinued = true
  }
  if (records === 0 && held.some(bytes => !isBlank(bytes))) throw noRecords(format, file)
  if (heldBytes > 0) yield takeHeld()
}

const noRecords = (format: SequenceFormat, file: string): Error =>
  badInput(`${file} has no ${format.toUpperCase()} record`, 'cut it by plain lines instead (format "lines")')
