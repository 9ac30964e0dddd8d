// Thrift's compact protocol, as far as Parquet's footer uses it. Values keep their wire types and unknown fields stay,
// so encoding a decoded struct gives an equivalent one.

const WIRE = { true: 1, false: 2, byte: 3, i16: 4, i32: 5, i64: 6, double: 7, binary: 8, list: 9, struct: 12 } as const
const LONG_LIST = 15

interface List {
  readonly itemType: number
  readonly items: readonly Value[]
}

/** Bytes, doubles and the booleans of a list stay raw. The value of a boolean field is in its type. */
type Value = bigint | Buffer | List | Struct | undefined

/** Fields by their ids. */
export class Struct {
  readonly #fields = new Map<number, { readonly type: number; readonly value: Value }>()

  get ids(): readonly number[] {
    return [...this.#fields.keys()].sort((a, b) => a - b)
  }

  isTrue(id: number): boolean {
    return this.#fields.get(id)?.type === WIRE.true
  }

  number(id: number): number | undefined {
    const value = this.#fields.get(id)?.value
    return typeof value === 'bigint' ? Number(value) : undefined
  }

  bytes(id: number): Buffer | undefined {
    const value = this.#fields.get(id)?.value
    return Buffer.isBuffer(value) ? value : undefined
  }

  text(id: number): string {
    return this.bytes(id)?.toString() ?? ''
  }

  struct(id: number): Struct | undefined {
    const value = this.#fields.get(id)?.value
    return value instanceof Struct ? value : undefined
  }

  structs(id: number): readonly Struct[] {
    const { items = [] } = (this.#fields.get(id)?.value ?? {}) as Partial<List>
    return items.filter(item => item instanceof Struct)
  }

  /** Numbers are written as i32, and strings in UTF-8. */
  set(id: number, value: boolean | number | string | Struct | readonly Struct[] | readonly string[]): this {
    this.#fields.set(id, fieldOf(value))
    return this
  }

  /** Takes these fields from another struct, and removes those that it lacks. */
  copy(from: Struct, ...ids: readonly number[]): this {
    for (const id of ids) {
      const field = from.#fields.get(id)
      if (field === undefined) this.#fields.delete(id)
      else this.#fields.set(id, field)
    }
    return this
  }

  encode(): Buffer {
    const pieces: Buffer[] = []
    let last = 0
    for (const [id, { type, value }] of [...this.#fields].sort(([a], [b]) => a - b)) {
      const isNear = id > last && id - last < 16
      pieces.push(isNear ? Buffer.of(((id - last) << 4) | type) : Buffer.concat([Buffer.of(type), zigzag(BigInt(id))]))
      pieces.push(encodeValue(type, value))
      last = id
    }
    return Buffer.concat([...pieces, Buffer.of(0)])
  }

  /** @throws RangeError for damaged input */
  static decode(input: Input): Struct {
    const struct = new Struct()
    let id = 0
    for (let header = input.byte(); header !== 0; header = input.byte()) {
      const type = header & 0x0f
      id = header >> 4 === 0 ? Number(input.zigzag()) : id + (header >> 4)
      const isBoolean = type === WIRE.true || type === WIRE.false
      struct.#fields.set(id, { type, value: isBoolean ? undefined : decodeValue(input, type) })
    }
    return struct
  }
}

function fieldOf(value: Parameters<Struct['set']>[1]): { readonly type: number; readonly value: Value } {
  if (typeof value === 'boolean') return { type: value ? WIRE.true : WIRE.false, value: undefined }
  if (typeof value === 'number') return { type: WIRE.i32, value: BigInt(value) }
  if (typeof value === 'string') return { type: WIRE.binary, value: Buffer.from(value) }
  if (value instanceof Struct) return { type: WIRE.struct, value }
  const items = value.map(fieldOf)
  return { type: WIRE.list, value: { itemType: items[0]?.type ?? WIRE.struct, items: items.map(item => item.value) } }
}

export class Input {
  readonly #bytes: Buffer
  #at = 0

  constructor(bytes: Buffer) {
    this.#bytes = bytes
  }

  byte(): number {
    return this.#bytes.readUInt8(this.#at++)
  }

  take(length: number): Buffer {
    if (this.#at + length > this.#bytes.length) throw new RangeError('a value is longer than the footer')
    this.#at += length
    return this.#bytes.subarray(this.#at - length, this.#at)
  }

  varint(): bigint {
    let value = 0n
    for (let shift = 0n; shift < 70n; shift += 7n) {
      const byte = this.byte()
      value |= BigInt(byte & 0x7f) << shift
      if (byte < 0x80) return value
    }
    throw new RangeError('an integer has more than 64 bits')
  }

  zigzag(): bigint {
    const value = this.varint()
    return (value >> 1n) ^ -(value & 1n)
  }
}

function decodeValue(input: Input, type: number): Value {
  if (type >= WIRE.true && type <= WIRE.byte) return input.take(1)
  if (type >= WIRE.i16 && type <= WIRE.i64) return input.zigzag()
  if (type === WIRE.double) return input.take(8)
  if (type === WIRE.binary) return input.take(Number(input.varint()))
  if (type === WIRE.struct) return Struct.decode(input)
  if (type !== WIRE.list) throw new RangeError(`the type ${type} is unknown`)
  const header = input.byte()
  const length = header >> 4 === LONG_LIST ? Number(input.varint()) : header >> 4
  const itemType = header & 0x0f
  const items: Value[] = []
  while (items.length < length) items.push(decodeValue(input, itemType))
  return { itemType, items }
}

function encodeValue(type: number, value: Value): Buffer {
  if (value === undefined) return Buffer.of()
  if (typeof value === 'bigint') return zigzag(value)
  if (value instanceof Struct) return value.encode()
  if (Buffer.isBuffer(value)) return type === WIRE.binary ? Buffer.concat([varint(BigInt(value.length)), value]) : value
  const { itemType, items } = value
  const header = Buffer.of((Math.min(items.length, LONG_LIST) << 4) | itemType)
  const length = items.length < LONG_LIST ? [] : [varint(BigInt(items.length))]
  return Buffer.concat([header, ...length, ...items.map(item => encodeValue(itemType, item))])
}

function varint(value: bigint): Buffer {
  const bytes: number[] = []
  for (; value >= 0x80n; value >>= 7n) bytes.push(Number(value & 0x7fn) | 0x80)
  return Buffer.of(...bytes, Number(value))
}

const zigzag = (value: bigint): Buffer => varint((value << 1n) ^ (value >> 63n))
