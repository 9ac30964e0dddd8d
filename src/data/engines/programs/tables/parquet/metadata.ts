import { warn } from '../../program.ts'
import { FILE, type Footer, KEY_VALUE } from './footer.ts'
import type { Struct } from './thrift.ts'

// The key-value metadata of Parquet files. Arrow keeps there what Parquet has no type for, such as zones and durations.

/** Entries by their keys. */
export type Metadata = ReadonlyMap<string, Struct>

const ARROW_SCHEMA = 'ARROW:schema'
/** Readers trust these over the file's own schema, so they must go when the columns change. */
const SCHEMA_COPY = /schema$|^org\.apache\.spark\.sql\.parquet\.row\.metadata$/
/** Writers add these themselves, and they differ between the files of one table. */
const WRITER_NOTE = /^(pandas|geo|writer\..*|org\.apache\.spark\..*)$/

export const metadataOf = ({ struct }: Footer): Metadata =>
  new Map(struct.structs(FILE.metadata).map(entry => [entry.text(KEY_VALUE.key), entry]))

/**
 * The metadata of several files as one table.
 * @param isUniform whether the table has exactly the columns of each file
 */
export function unitedMetadata(all: readonly Metadata[], isUniform: boolean): Metadata {
  const united = new Map<string, Struct>()
  for (const [key, entry] of all.flatMap(metadata => [...metadata])) {
    const first = united.get(key)
    if (first === undefined) united.set(key, entry)
    else if (
      first.text(KEY_VALUE.value) !== entry.text(KEY_VALUE.value) &&
      !SCHEMA_COPY.test(key) &&
      !WRITER_NOTE.test(key)
    )
      warn(`the files differ in their metadata "${key}"; only its first value is kept`)
  }
  const arrowTypes = all.map(metadata => arrowOnlyTypes(metadata.get(ARROW_SCHEMA)))
  if (isUniform && new Set(arrowTypes.map(String)).size === 1) return united
  const lost = [...new Set(arrowTypes.flat())]
  if (lost.length > 0)
    warn(
      `the columns differ between files or from their directories, so these lose their Arrow type: ${lost.join(', ')}`
    )
  return new Map([...united].filter(([key]) => !SCHEMA_COPY.test(key)))
}

/** For a table whose columns kept their names but not their types. Arrow checks the types itself. */
export const withoutTypes = (metadata: Metadata): Metadata =>
  new Map([...metadata].filter(([key]) => key === ARROW_SCHEMA || !SCHEMA_COPY.test(key)))

/** Parquet stores a duration as an integer, and that is all that text shows of it. */
export function warnOfDurations(metadata: Metadata | undefined): void {
  const durations = arrowOnlyTypes(metadata?.get(ARROW_SCHEMA)).filter(type => /\(duration in \w+\)$/.test(type))
  if (durations.length > 0) warn(`these columns are written as plain integers: ${durations.join(', ')}`)
}

/** Slots and type numbers from Arrow's Message.fbs and Schema.fbs. */
const SLOT = { header: 2, fields: 1, name: 0, typeNumber: 2, type: 3, dictionary: 4, children: 5, zone: 1, unit: 0 }
const [TIMESTAMP, FIXED_SIZE_LIST, DURATION] = [10, 16, 18]
const TIME_UNITS = ['seconds', 'milliseconds', 'microseconds', 'nanoseconds']
/** The continuation marker and length before a message. */
const PREFIX_BYTES = 8
/** Tables may share children, so a small schema could describe endless fields. */
const MAX_FIELDS = 100_000

/** Names the fields that have a type only through Arrow's schema, such as `"at" (Europe/Paris)`. */
function arrowOnlyTypes(entry: Struct | undefined): readonly string[] {
  if (entry === undefined) return []
  const bytes = Buffer.from(entry.text(KEY_VALUE.value), 'base64')
  // the schema is a flatbuffer: each table has a list of the offsets of its slots, in which 0 means absent
  const slot = (table: number, index: number): number => {
    const list = table - bytes.readInt32LE(table)
    const offset = 4 + 2 * index < bytes.readUInt16LE(list) ? bytes.readUInt16LE(list + 4 + 2 * index) : 0
    return offset === 0 ? 0 : table + offset
  }
  const follow = (at: number): number => (at === 0 ? 0 : at + bytes.readUInt32LE(at))
  const child = (table: number, index: number): number => follow(slot(table, index))
  const length = (at: number): number => (at === 0 ? 0 : bytes.readUInt32LE(at))
  const text = (at: number): string => bytes.toString('utf8', at + 4, at + 4 + Math.min(length(at), 256))
  const found: string[] = []
  let visited = 0
  const visit = (fields: number, column?: string): void => {
    for (let i = 0; i < length(fields) && visited++ < MAX_FIELDS; i++) {
      const field = follow(fields + 4 + 4 * i)
      const name = column ?? text(child(field, SLOT.name))
      const number = bytes.readUInt8(slot(field, SLOT.typeNumber))
      const zone = number === TIMESTAMP ? text(child(child(field, SLOT.type), SLOT.zone)) : ''
      if (zone !== '' && zone !== 'UTC') found.push(`"${name}" (${zone})`)
      if (number === FIXED_SIZE_LIST) found.push(`"${name}" (fixed-size list)`)
      if (number === DURATION) {
        const unit = slot(child(field, SLOT.type), SLOT.unit)
        found.push(`"${name}" (duration in ${TIME_UNITS[unit === 0 ? 1 : bytes.readUInt8(unit)]})`)
      }
      if (slot(field, SLOT.dictionary) !== 0) found.push(`"${name}" (dictionary)`)
      visit(child(field, SLOT.children), name)
    }
  }
  try {
    visit(child(child(follow(PREFIX_BYTES), SLOT.header), SLOT.fields))
  } catch (error) {
    // Arrow cannot read a damaged schema either, so no type is lost with it
    if (!(error instanceof RangeError)) throw error
  }
  return found
}
