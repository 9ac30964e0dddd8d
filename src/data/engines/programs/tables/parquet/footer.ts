import { appendFileSync, truncateSync } from 'node:fs'
import { errorMessage } from '../../../../../model/errors.ts'
import { type ProgramFile, ReportedFailure } from '../../program.ts'
import { withRandomAccess } from '../../../../../fs/read-at.ts'
import { Input, Struct } from './thrift.ts'

// A Parquet file ends with a footer that names and types its columns. DuckDB maps these to its own names and types,
// with losses. Editing the footer before it reads and after it writes avoids them, without touching the data pages.

/** Field ids from parquet.thrift. */
export const FILE = { schema: 2, rows: 3, rowGroups: 4, metadata: 5 } as const
export const ELEMENT = {
  type: 1,
  length: 2,
  name: 4,
  children: 5,
  converted: 6,
  scale: 7,
  precision: 8,
  id: 9,
  logical: 10
} as const
export const LOGICAL = { time: 7, timestamp: 8, integer: 10 } as const
export const TIME = { isUtc: 1, unit: 2 } as const
export const KEY_VALUE = { key: 1, value: 2 } as const

/** By their numbers in the format. */
export const PHYSICAL_TYPES = ['boolean', 'int32', 'int64', 'int96', 'float', 'double', 'binary', 'fixed binary']
const LOGICAL_TYPES: Readonly<Record<number, string>> = {
  ...{ 1: 'string', 4: 'enum', 6: 'date', 11: 'null', 12: 'json', 13: 'bson', 14: 'uuid', 15: 'float16' },
  ...{ 17: 'geometry', 18: 'geography' }
}
const CONVERTED_TYPES: Readonly<Record<number, string>> = {
  ...{ 0: 'string', 4: 'enum', 6: 'date', 19: 'json', 20: 'bson', 21: 'interval' },
  ...{ 7: 'time[ms, UTC]', 8: 'time[us, UTC]', 9: 'timestamp[ms, UTC]', 10: 'timestamp[us, UTC]' },
  ...{ 11: 'uint8', 12: 'uint16', 13: 'uint32', 14: 'uint64', 15: 'int8', 16: 'int16' }
}
const TIME_UNITS = ['', 'ms', 'us', 'ns']

/** A top-level column: its schema element, followed by those nested in it, depth first. */
export type StoredColumn = readonly [Struct, ...Struct[]]

export interface Footer {
  /** changes to its elements are saved by `replaceFooter` */
  readonly struct: Struct
  readonly columns: readonly StoredColumn[]
  /** where it starts in the file */
  readonly offset: number
}

const MAGIC = 'PAR1'
/** The footer's length and the magic. */
const TRAILER_BYTES = 8

export function readFooter({ name, path }: ProgramFile): Footer {
  return withRandomAccess(path, (read, size) => {
    try {
      const trailer = read(Math.max(0, size - TRAILER_BYTES), TRAILER_BYTES)
      if (trailer.toString('latin1', 4) !== MAGIC) throw new Error(`it does not end with ${MAGIC}`)
      const offset = size - TRAILER_BYTES - trailer.readUInt32LE()
      if (offset < MAGIC.length) throw new Error('its footer is longer than the file')
      const struct = Struct.decode(new Input(read(offset, size - offset)))
      return { struct, columns: columnsOf(struct.structs(FILE.schema)), offset }
    } catch (error) {
      throw new ReportedFailure(
        `${name} is no readable Parquet file: ${errorMessage(error)}`,
        'check that it is complete and not encrypted, or leave it out of the input'
      )
    }
  })
}

export function replaceFooter(path: string, { struct, offset }: Footer): void {
  const bytes = struct.encode()
  const length = Buffer.alloc(4)
  length.writeUInt32LE(bytes.length)
  truncateSync(path, offset)
  appendFileSync(path, Buffer.concat([bytes, length, Buffer.from(MAGIC)]))
}

function columnsOf([_root, ...elements]: readonly Struct[]): readonly StoredColumn[] {
  const columns: [Struct, ...Struct[]][] = []
  let awaited = 0
  for (const element of elements) {
    if (awaited === 0) columns.push([element])
    else columns.at(-1)?.push(element)
    awaited = Math.max(0, awaited - 1) + childCount(element)
  }
  return columns
}

export const childCount = (element: Struct): number => element.number(ELEMENT.children) ?? 0
export const leavesOf = (column: StoredColumn): readonly Struct[] => column.filter(element => childCount(element) === 0)
export const physicalType = (leaf: Struct): string => PHYSICAL_TYPES[leaf.number(ELEMENT.type) ?? -1] ?? 'unknown'

/** The type of a leaf, such as `timestamp[ns, UTC]`. Equal types have equal names, however a writer annotates them. */
export function typeOf(leaf: Struct): string {
  const logical = leaf.struct(ELEMENT.logical)
  const [kind = 0] = logical?.ids ?? []
  const details = logical?.struct(kind) ?? new Struct()
  if (kind === LOGICAL.time || kind === LOGICAL.timestamp) {
    const unit = TIME_UNITS[details.struct(TIME.unit)?.ids[0] ?? 0] ?? ''
    return `${kind === LOGICAL.time ? 'time' : 'timestamp'}[${unit}${details.isTrue(TIME.isUtc) ? ', UTC' : ''}]`
  }
  if (kind === LOGICAL.integer) return `${details.isTrue(2) ? '' : 'u'}int${details.bytes(1)?.[0] ?? ''}`
  const precision = leaf.number(ELEMENT.precision) ?? 0
  if (precision > 0) return `decimal(${precision}, ${leaf.number(ELEMENT.scale) ?? 0})`
  return LOGICAL_TYPES[kind] ?? CONVERTED_TYPES[leaf.number(ELEMENT.converted) ?? -1] ?? physicalType(leaf)
}

export const typesOf = (column: StoredColumn): string => leavesOf(column).map(typeOf).join(', ')
