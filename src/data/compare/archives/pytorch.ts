import { MIB } from '../../../model/units.ts'
import { compareStorage } from '../numbers/arrays.ts'
import { compareNumbers } from '../numbers/tolerance.ts'
import { both, type FilePair, type FormatReader } from '../pair.ts'
import { type Region, Unsupported } from '../region.ts'

// A file of torch.save is a zip with a pickle, and a member of raw numbers for each tensor. Nothing is unpickled: the
// opcodes are only scanned, for the types of the tensors and for plain numbers such as a loss.

const MAX_PICKLE_BYTES = 64 * MIB
const MAX_NAME_BYTES = 200

/** Opcodes up to protocol 5, by the size of their argument, or of the length that precedes it. */
const FIXED_ARGUMENT = {
  0: '()]}.0N12QRabelostud\x81\x85\x86\x87\x88\x89\x8f\x90\x91\x92\x93\x94',
  1: 'Khq\x80',
  2: 'M',
  4: 'Jjr',
  8: 'G\x95'
}
const COUNTED_ARGUMENT = { 1: 'CU\x8a\x8c', 4: 'BTX\x8b' }
const sizesOf = (table: Readonly<Record<number, string>>): ReadonlyMap<string, number> =>
  new Map(Object.entries(table).flatMap(([size, codes]) => codes.split('').map(code => [code, Number(size)] as const)))
const [FIXED, COUNTED] = [sizesOf(FIXED_ARGUMENT), sizesOf(COUNTED_ARGUMENT)]

interface Opcode {
  readonly code: string
  /** the offset of its argument */
  readonly at: number
  /** the string or global that it pushes */
  readonly text: string | undefined
}

function* opcodesOf(pickle: Buffer): Generator<Opcode> {
  const memo = new Map<number, string>()
  let [memoized, top]: [number, string | undefined] = [0, undefined]
  for (let next = 0; next < pickle.length;) {
    const code = String.fromCharCode(pickle.readUInt8(next))
    const counted = COUNTED.get(code) ?? 0
    const at = next + 1 + counted
    const isGlobal = code === 'c'
    const lines = isGlobal ? pickle.indexOf('\n', pickle.indexOf('\n', at) + 1) + 1 - at : undefined
    const size = counted > 0 ? pickle.readUIntLE(next + 1, counted) : (FIXED.get(code) ?? lines)
    if (size === undefined || size < 0) throw new Unsupported()
    next = at + size
    if ('qr\x94'.includes(code)) {
      const slot = size === 0 ? memoized++ : pickle.readUIntLE(at, size)
      if (top !== undefined) memo.set(slot, top)
      continue
    }
    const isText = (isGlobal || 'X\x8c'.includes(code)) && size <= MAX_NAME_BYTES
    if ('hj'.includes(code)) top = memo.get(pickle.readUIntLE(at, size))
    else top = isText ? pickle.toString('utf8', at, next) : undefined
    yield { code, at, text: top }
  }
}

function readPickle(region: Region): Buffer {
  if (region.size > MAX_PICKLE_BYTES) throw new Unsupported()
  return region.read(0, region.size)
}

const STORAGE_TYPES: Readonly<Record<string, readonly [kind: string, bytes: number] | undefined>> = {
  Double: ['f', 8],
  Float: ['f', 4],
  Half: ['f', 2],
  BFloat16: ['bf', 2],
  ComplexDouble: ['f', 8],
  ComplexFloat: ['f', 4],
  Long: ['i', 8],
  Int: ['i', 4],
  Short: ['i', 2],
  Char: ['i', 1],
  Byte: ['u', 1],
  Bool: ['b', 1]
}

/** The members of a checkpoint that need a reader of their own, by their path below the archive's only directory. */
export function checkpointReaders(pickle: Region): (path: string) => FormatReader | undefined {
  const readers = new Map<string, FormatReader>([
    ['data.pkl', comparePickle],
    ['.data/serialization_id', compareSerializationId]
  ])
  // a tensor is: its name, a global that rebuilds it, "storage", the storage's type, and its key
  const texts: string[] = []
  for (const { text } of opcodesOf(readPickle(pickle))) {
    if (text === undefined) continue
    const type = STORAGE_TYPES[/^(?:torch\n)?(\w+)Storage\n?$/.exec(texts.at(-1) ?? '')?.[1] ?? '']
    const name = texts.findLast(it => !/\n|Storage$|^(storage|torch.*|_rebuild.*)$/.test(it)) ?? text
    if (type !== undefined) readers.set(`data/${text}`, async pair => await compareStorage(pair, name, ...type))
    if (texts.push(text) > 8) texts.shift()
  }
  return path => readers.get(path) ?? (path.startsWith('data/') ? unknownStorage : undefined)
}

const unknownStorage: FormatReader = () => Promise.reject(new Unsupported())

/** It is a hash of the other members. */
async function compareSerializationId({ regions }: FilePair): Promise<void> {
  if (!regions.every(region => /^\d{40}$/.test(region.text(0, 41)))) throw new Unsupported()
}

/** Two pickles may differ in their floats. A float belongs to the column of the string before it. */
async function comparePickle(pair: FilePair): Promise<void> {
  const [a, b] = both(pair.regions, readPickle)
  if (a.length !== b.length) throw new Unsupported()
  const columns = new Map<string, number>()
  await compareNumbers(pair, {
    nameOf: column => [...columns.keys()][column],
    walk: sink => {
      let [key, compared] = ['', 0]
      const requireSameUntil = (end: number): void => {
        if (a.compare(b, compared, end, compared, end) !== 0) throw new Unsupported()
      }
      for (const { code, at, text } of opcodesOf(a)) {
        key = text ?? key
        if (code !== 'G') continue
        requireSameUntil(at)
        compared = at + 8
        if (!columns.has(key)) columns.set(key, columns.size)
        const [x, y, place] = [a.readDoubleBE(at), b.readDoubleBE(at), key]
        sink.add(columns.get(key) ?? 0, x, y, () => ({ place, expected: String(x), actual: String(y) }))
      }
      requireSameUntil(a.length)
    }
  })
}
