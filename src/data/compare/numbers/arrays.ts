import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { MIB } from '../../../model/units.ts'
import { type Both, both, type FilePair, requireSame } from '../pair.ts'
import { READ_BLOCK_BYTES, expect, firstDifferingByte, type Region, Unsupported } from '../region.ts'
import { elementType, type ElementType } from './elements.ts'
import { EPSILON, type LocateIn, mismatchAt, type NumberSink } from './survey.ts'
import { compareNumbers } from './tolerance.ts'

const MAX_HEADER_BYTES = 16 * MIB
/** A matrix this narrow and long is a table, whose columns may have different units. */
const TABLE = { maxColumns: 32, minRows: 64 } as const

interface ArrayLayout {
  /** in the place of a difference */
  readonly name: string
  /** in rules */
  readonly key: string | undefined
  readonly shape: readonly number[]
  readonly isColumnMajor: boolean
  /** the parts of an element: one, or several for complex numbers and records */
  readonly fields: readonly {
    readonly type: ElementType
    readonly column: number
    readonly name?: string | undefined
  }[]
}

export async function compareNpy(pair: FilePair): Promise<void> {
  const [a, b] = both(pair.regions, region => {
    const head = region.read(0, 12)
    const [start, length] = head[6] === 1 ? [10, head.readUInt16LE(8)] : [12, head.readUInt32LE(8)]
    expect(length <= MAX_HEADER_BYTES, 'its header is too long')
    const version = `version ${head[6] ?? 0}.${head[7] ?? 0}`
    const header = region.text(start, length)
    return { header, described: [version, header.trim(), header], data: region.slice(start + length) }
  })
  requireSame('header', [a.described, b.described])
  // the arrays of an npz are named after their members, whereas a file's name varies between chunks
  const layout = npyLayout(a.header, pair.isMember ? pair.name.replace(/\.npy$/, '') : undefined)
  expect(a.data.size === sizeOf(layout) && b.data.size === sizeOf(layout), 'its size does not match its shape')
  await compareArray(pair, layout, [a.data, b.data])
}

function npyLayout(header: string, key: string | undefined): ArrayLayout {
  const [, descr = '', order, sizes = ''] =
    /^\{'descr': ?(.*), ?'fortran_order': ?(True|False), ?'shape': ?\(([\d, ]*)\)/.exec(header) ?? []
  const types = [...descr.matchAll(/'([<>|])([a-zA-Z])(\d+)(?:\[\w+\])?'(?=\)|$)/g)]
  // pickled objects, and records with nested fields
  if (types.length !== Math.max(1, descr.split("('").length - 1)) throw new Unsupported()
  const names = [...descr.matchAll(/\('([^']*)'/g)].map(([, name]) => name)
  const fields = types.flatMap(([, byteOrder, kind = '', size], column) => {
    const bytes = Number(size) * (kind === 'U' ? 4 : kind === 'c' ? 0.5 : 1)
    const type = elementType(kind === 'c' ? 'f' : kind, bytes, byteOrder !== '>')
    const field = { column, name: names[column], type }
    return kind === 'c' ? [field, field] : [field]
  })
  const shape = (sizes.match(/\d+/g) ?? []).map(Number)
  return { name: 'element', key, shape, isColumnMajor: order === 'True', fields }
}

const Tensors = Type.Record(
  Type.String(),
  Type.Object(
    {
      dtype: Type.String(),
      shape: Type.Array(Type.Integer({ minimum: 0 })),
      data_offsets: Type.Tuple([Type.Integer(), Type.Integer()])
    },
    { additionalProperties: false }
  )
)

export async function compareSafetensors(pair: FilePair): Promise<void> {
  const [a, b] = both(pair.regions, region => {
    const length = region.read(0, 4).readUInt32LE()
    expect(length <= MAX_HEADER_BYTES, 'its header is too long')
    const { __metadata__: metadata, ...tensors } = JSON.parse(region.read(8, length).toString()) as {
      __metadata__?: object
    }
    expect(Value.Check(Tensors, tensors), 'its header is invalid')
    // writers keep the metadata in a hash table, whose order varies
    const entries = [...Object.entries(metadata ?? {}), ...Object.entries(tensors)].map(it => JSON.stringify(it)).sort()
    return { tensors, header: [...entries, `${length} bytes`], data: region.slice(8 + length) }
  })
  requireSame('header', [a.header, b.header])
  const ordered = Object.entries(a.tensors).sort(
    ([, { data_offsets: x }], [, { data_offsets: y }]) => x[0] - y[0] || x[1] - y[1]
  )
  let end = 0
  for (const [name, { dtype, shape, data_offsets: offsets }] of ordered) {
    expect(offsets[0] === end, 'it has bytes outside its tensors')
    end = offsets[1]
    const [, kind = 'b', bits = '8'] = /^(BF|F|I|U|C)(8|16|32|64)/.exec(dtype) ?? []
    const fields = [{ column: 0, type: elementType(kind.toLowerCase(), Number(bits) / 8) }]
    const data = both([a, b], file => file.data.slice(offsets[0], offsets[1] - offsets[0]))
    await compareArray(pair, { name, key: name, shape, isColumnMajor: false, fields }, data)
  }
  expect(a.data.size === end && b.data.size === end, 'bytes follow the last tensor')
}

/** Compares two files that are nothing but elements of one type. */
export async function compareStorage(pair: FilePair, name: string, kind: string, bytes: number): Promise<void> {
  const [size, otherSize] = both(pair.regions, region => region.size)
  requireSame('size', [[size], [otherSize]])
  const fields = [{ column: 0, type: elementType(kind, bytes) }]
  const shape = [Math.floor(size / bytes)]
  await compareArray(pair, { name, key: name, shape, isColumnMajor: false, fields }, pair.regions)
}

function elementBytesOf({ fields }: ArrayLayout): number {
  return fields.reduce((sum, { type }) => sum + type.bytes, 0)
}

function sizeOf(layout: ArrayLayout): number {
  return layout.shape.reduce((product, length) => product * length, elementBytesOf(layout))
}

function isTableLayout({ fields, shape }: ArrayLayout): boolean {
  const [rows = 0, columns = 0] = shape
  return fields.length === 1 && shape.length === 2 && columns <= TABLE.maxColumns && rows >= TABLE.minRows
}

async function compareArray(pair: FilePair, layout: ArrayLayout, data: Both<Region>): Promise<void> {
  if (firstDifferingByte(...data) === undefined) return
  const elementBytes = elementBytesOf(layout)
  if (data[0].size !== sizeOf(layout) || elementBytes > READ_BLOCK_BYTES) throw new Unsupported()
  const { fields, key } = layout
  const isTable = isTableLayout(layout)
  const fieldOf = (index: number) => fields.find(({ column }) => isTable || column === index)
  await compareNumbers(pair, {
    walk: sink => walk(layout, elementBytes, data, sink),
    nameOf: column => fieldOf(column)?.name ?? key ?? (isTable ? String(column + 1) : undefined),
    epsilonOf: column => fieldOf(column)?.type.epsilon ?? EPSILON.double
  })
}

function walk(layout: ArrayLayout, elementBytes: number, data: Both<Region>, sink: NumberSink): void {
  const { fields } = layout
  const isTable = isTableLayout(layout)
  const blockBytes = Math.min(data[0].size, READ_BLOCK_BYTES - (READ_BLOCK_BYTES % elementBytes))
  const [valuesA, valuesB] = both(data, () => new Float64Array(blockBytes / elementBytes))
  const [a, b] = [Buffer.alloc(blockBytes), Buffer.alloc(blockBytes)]
  const [viewA, viewB] = both([a, b], ({ buffer }) => new DataView(buffer))
  for (let start = 0; start < data[0].size; start += blockBytes) {
    const length = data[0].readInto(a, start)
    data[1].readInto(b, start)
    const isSame = a.equals(b)
    const [first, count] = [start / elementBytes, length / elementBytes]
    let offset = 0
    for (const { type, column } of fields) {
      const { read, bytes, show } = type
      const fieldStart = offset
      offset += bytes
      /** @param element counted from the start of the block */
      const locate: LocateIn = element => {
        const at = fieldStart + element * elementBytes
        const [expected, actual] = both([a, b], block => show(block.subarray(at, at + bytes)))
        return { place: placeOf(layout, first + element), expected, actual }
      }
      if (read === undefined) {
        for (let at = fieldStart, element = 0; at < length && !isSame; at += elementBytes, element++)
          if (a.compare(b, at, at + bytes, at, at + bytes) !== 0) throw mismatchAt(locate(element))
        continue
      }
      decode(valuesA, type, viewA, fieldStart, elementBytes)
      decode(valuesB, type, viewB, fieldStart, elementBytes)
      for (const run of isTable ? tableRuns(layout, first, count) : [{ column, start: 0, end: count, step: 1 }]) {
        const [as, bs] = [valuesA.subarray(run.start, run.end), valuesB.subarray(run.start, run.end)]
        sink.addAll(run.column, as, bs, i => locate(run.start + i), run.step)
      }
    }
  }
}

/** Converts one field of all elements of a block. */
function decode(
  values: Float64Array,
  { read, typed, bytes }: ElementType,
  view: DataView,
  from: number,
  stride: number
): void {
  if (typed !== undefined && stride === bytes) values.set(new typed(view.buffer as ArrayBuffer))
  else if (read !== undefined) for (let i = 0; i < values.length; i++) values[i] = read(view, from + i * stride)
}

/** The elements of one column within a block. */
interface Run {
  readonly column: number
  readonly start: number
  readonly end: number
  readonly step: number
}

/** @param first the index of the block's first element */
function* tableRuns(
  { shape: [rows = 0, columns = 0], isColumnMajor }: ArrayLayout,
  first: number,
  count: number
): Generator<Run> {
  if (!isColumnMajor) {
    for (let start = 0; start < Math.min(columns, count); start++)
      yield { column: (first + start) % columns, start, end: count, step: columns }
    return
  }
  for (let start = 0; start < count;) {
    const length = Math.min(rows - ((first + start) % rows), count - start)
    yield { column: Math.floor((first + start) / rows), start, end: start + length, step: 1 }
    start += length
  }
}

function placeOf({ name, shape, isColumnMajor }: ArrayLayout, index: number): string {
  let rest = index
  const indexes = (isColumnMajor ? shape : shape.toReversed()).map(length => {
    const position = rest % length
    rest = Math.floor(rest / length)
    return position
  })
  return `${name} [${(isColumnMajor ? indexes : indexes.reverse()).join(', ')}]`
}
