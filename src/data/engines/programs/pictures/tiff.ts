import { closeSync, fstatSync, openSync, readSync, writeFileSync, writeSync } from 'node:fs'
import { deflateSync } from 'node:zlib'
import { extraChannels, pixelBytes, type PixelFormat, sampleBits, type Size } from './pixels.ts'

/** Pixels per millimetre. */
export type Resolution = readonly [x: number, y: number]

// Reads the tags of TIFF and BigTIFF, and writes both in strips. sharp can write neither pages of different sizes, nor
// signed samples, nor the tags that hold a microscope's axes or a map's coordinates.

/** The value of a tag, little-endian. */
export interface TiffField {
  readonly type: number
  readonly bytes: Buffer
}
export type Tags = ReadonlyMap<number, TiffField>

export const TAG = {
  subfileType: 254,
  width: 256,
  height: 257,
  bitsPerSample: 258,
  compression: 259,
  photometric: 262,
  stripOffsets: 273,
  orientation: 274,
  samplesPerPixel: 277,
  rowsPerStrip: 278,
  stripByteCounts: 279,
  xResolution: 282,
  yResolution: 283,
  planarConfiguration: 284,
  resolutionUnit: 296,
  tileOffsets: 324,
  tileByteCounts: 325,
  subImages: 330,
  extraSamples: 338,
  sampleFormat: 339,
  imageDepth: 32_997,
  iccProfile: 34_675
} as const

export const PHOTOMETRIC = { inverted: 0, grey: 1, rgb: 2, palette: 3, cmyk: 5, yCbCr: 6 } as const
const [SHORT, LONG, RATIONAL, UNDEFINED, SRATIONAL, LONG8] = [3, 4, 5, 7, 10, 16]
/** Size of one value, by type. */
const TYPE_BYTES = [0, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8, 4, 0, 0, 8, 8, 8]
const [CLASSIC, BIG] = [42, 43]
const [UNCOMPRESSED, DEFLATE] = [1, 8]
const UNASSOCIATED_ALPHA = 2
const STRIP_BYTES = 256 * 1024
/** Classic TIFF ends at 4 GiB, and tags need room too. */
const MAX_CLASSIC_BYTES = 3.5 * 1024 ** 3

/** The wanted tags of each page, and the numbers of its other ones. */
export function readTags(
  path: string,
  isWanted: (tag: number, type: number) => boolean
): readonly { readonly tags: Tags; readonly skipped: readonly number[] }[] {
  const fd = openSync(path, 'r')
  let isBigEndian = false
  const read = (at: number, length: number, unit = length): Buffer => {
    const bytes = Buffer.alloc(length)
    readSync(fd, bytes, 0, length, at)
    if (isBigEndian && unit > 1) for (let i = 0; i < length; i += unit) bytes.subarray(i, i + unit).reverse()
    return bytes
  }
  const integer = (at: number, length: number): number => read(at, length).readUIntLE(0, Math.min(length, 6))
  try {
    isBigEndian = read(0, 2).toString() === 'MM'
    const [word, countBytes] = integer(2, 2) === BIG ? [8, 8] : [4, 2]
    const fileBytes = fstatSync(fd).size
    let at = word
    const pages = new Map<number, { tags: Tags; skipped: number[] }>()
    for (;;) {
      const tags = new Map<number, TiffField>()
      const skipped: number[] = []
      const directory = integer(at, word)
      const count = directory === 0 || pages.has(directory) ? 0 : integer(directory, countBytes)
      at = directory + countBytes
      if (count === 0 || at + count * (4 + 2 * word) > fileBytes) return [...pages.values()]
      for (let left = count; left > 0; left--, at += 4 + 2 * word) {
        const [tag, type] = [integer(at, 2), integer(at + 2, 2)]
        const size = TYPE_BYTES[type] ?? 0
        const length = size * integer(at + 4, word)
        const start = length <= word ? at + 4 + word : integer(at + 4 + word, word)
        if (!isWanted(tag, type) || size === 0 || start + length > fileBytes) skipped.push(tag)
        else tags.set(tag, { type, bytes: read(start, length, type === RATIONAL || type === SRATIONAL ? 4 : size) })
      }
      pages.set(directory, { tags, skipped })
    }
  } finally {
    closeSync(fd)
  }
}

/** The values of a tag of unsigned integers. */
export function numbersOf(field: TiffField | undefined): number[] {
  if (field === undefined) return []
  const { type, bytes } = field
  const size = TYPE_BYTES[type] ?? 1
  return Array.from({ length: bytes.length / size }, (_, i) => bytes.readUIntLE(i * size, Math.min(size, 6)))
}

function integers(size: number, values: readonly number[]): Buffer {
  const bytes = Buffer.alloc(size * values.length)
  for (const [i, value] of values.entries()) bytes.writeUIntLE(value, i * size, Math.min(size, 6))
  return bytes
}

const field = (type: number, values: readonly number[]): TiffField => ({
  type,
  bytes: integers(TYPE_BYTES[type] ?? 0, values)
})

function rational(value: number): TiffField {
  const denominator = 10 ** Math.min(9, Math.max(0, 6 - Math.floor(Math.log10(value))))
  return { type: RATIONAL, bytes: integers(4, [Math.min(2 ** 32 - 1, Math.round(value * denominator)), denominator]) }
}

export interface TiffPage extends Size {
  readonly format: PixelFormat
  readonly resolution?: Resolution
  readonly icc?: Buffer
  /** added to the page's own, and replacing them */
  readonly tags?: Tags
  /** all pixels from the top, in pieces of any size */
  readonly pixels: () => Iterable<Buffer> | AsyncIterable<Buffer>
}

export async function writeTiff(path: string, pages: readonly TiffPage[], { compress = true } = {}): Promise<void> {
  const total = pages.reduce((sum, { width, height, format }) => sum + width * height * pixelBytes(format), 0)
  const [word, countBytes, offsetType] = total > MAX_CLASSIC_BYTES ? [8, 8, LONG8] : [4, 2, LONG]
  const fd = openSync(path, 'w')
  let end = 0
  /** Returns the offset, which must be even. */
  const append = (...parts: readonly Buffer[]): number => {
    const length = parts.reduce((sum, part) => sum + part.length, 0)
    const bytes = Buffer.concat(parts, length + (length % 2))
    writeFileSync(fd, bytes)
    return (end += bytes.length) - bytes.length
  }
  try {
    append(Buffer.from('II'), integers(2, word === 8 ? [BIG, word, 0] : [CLASSIC]), Buffer.alloc(word))
    for (const page of pages) {
      // the header and each directory end with the offset of the next directory
      const link = end - word
      const rowBytes = page.width * pixelBytes(page.format)
      const rows = Math.min(page.height, Math.ceil(STRIP_BYTES / rowBytes))
      const [offsets, lengths]: [number[], number[]] = [[], []]
      for await (const strip of strips(page, rows * rowBytes)) {
        const bytes = compress ? deflateSync(strip, { level: 3 }) : strip
        offsets.push(append(bytes))
        lengths.push(bytes.length)
      }
      const tags = tagsOf(page)
        .set(TAG.compression, field(SHORT, [compress ? DEFLATE : UNCOMPRESSED]))
        .set(TAG.rowsPerStrip, field(LONG, [rows]))
        .set(TAG.stripOffsets, field(offsetType, offsets))
        .set(TAG.stripByteCounts, field(offsetType, lengths))
      const entries = [...tags]
        .sort(([a], [b]) => a - b)
        .flatMap(([tag, { type, bytes }]) => [
          integers(2, [tag, type]),
          integers(word, [bytes.length / (TYPE_BYTES[type] ?? 1)]),
          bytes.length <= word ? Buffer.concat([bytes], word) : integers(word, [append(bytes)])
        ])
      const directory = append(integers(countBytes, [tags.size]), ...entries, Buffer.alloc(word))
      writeSync(fd, integers(word, [directory]), 0, word, link)
    }
  } finally {
    closeSync(fd)
  }
}

async function* strips(page: TiffPage, bytes: number): AsyncIterable<Buffer> {
  let rest: Buffer = Buffer.alloc(0)
  for await (const piece of page.pixels())
    for (rest = Buffer.concat([rest, piece]); rest.length >= bytes; rest = rest.subarray(bytes))
      yield rest.subarray(0, bytes)
  if (rest.length > 0) yield rest
}

function tagsOf({ width, height, format, resolution, icc, tags: more = new Map() }: TiffPage): Map<number, TiffField> {
  const repeated = (value: number, count = format.channels): TiffField => field(SHORT, Array<number>(count).fill(value))
  const tags = new Map<number, TiffField>([
    [TAG.width, field(LONG, [width])],
    [TAG.height, field(LONG, [height])],
    [TAG.photometric, field(SHORT, [PHOTOMETRIC[format.model]])],
    [TAG.samplesPerPixel, field(SHORT, [format.channels])],
    [TAG.bitsPerSample, repeated(sampleBits(format))],
    [TAG.sampleFormat, repeated(format.depth.startsWith('u') ? 1 : /float|double/.test(format.depth) ? 3 : 2)]
  ])
  const extra = extraChannels(format)
  if (extra > 0) tags.set(TAG.extraSamples, repeated(extra === 1 ? UNASSOCIATED_ALPHA : 0, extra))
  if (icc !== undefined) tags.set(TAG.iccProfile, { type: UNDEFINED, bytes: icc })
  // libvips reports 1 where a file states no resolution; the default unit is the inch
  if (resolution?.some(value => value !== 1) === true)
    tags.set(TAG.xResolution, rational(resolution[0] * 25.4)).set(TAG.yResolution, rational(resolution[1] * 25.4))
  return new Map([...tags, ...more])
}
