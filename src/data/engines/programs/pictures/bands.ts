import { appendFileSync, writeFileSync } from 'node:fs'
import { withRandomAccess } from '../../../../fs/read-at.ts'
import { type Area, pixelBytes, type PixelFormat, SAMPLES, type Size } from './pixels.ts'
import type { TiffLayout } from './tiff-layout.ts'
import { numbersOf, PHOTOMETRIC, TAG } from './tiff.ts'

// A TIFF that is stored band by band is read as one grey TIFF for each band, so libvips still does the decoding.

export type PixelReader = (area: Area) => Buffer<ArrayBuffer>

/** How a band is encoded. 266 is the fill order, 317 the predictor, 322 and 323 a tile's size. */
const ENCODING = [
  TAG.width,
  TAG.height,
  TAG.bitsPerSample,
  TAG.compression,
  TAG.rowsPerStrip,
  TAG.sampleFormat,
  266,
  317,
  322,
  323
]
const JPEG_TABLES = 347
const [UNDEFINED, LONG8] = [7, 16]
const BIG_TIFF = { version: 43, word: 8, headerBytes: 16 } as const
const PIECE_BYTES = 4 * 1024 ** 2

/** Copies one band's encoded strips or tiles into a BigTIFF. It has the source's byte order, as those do. */
export function extractBand(source: string, layout: TiffLayout, band: number, target: string): void {
  const { tags, bands } = layout
  const { version, word, headerBytes } = BIG_TIFF
  const [offsetTag, lengthTag] = tags.has(TAG.tileOffsets)
    ? [TAG.tileOffsets, TAG.tileByteCounts]
    : [TAG.stripOffsets, TAG.stripByteCounts]
  const ofBand = (tag: number): readonly number[] => {
    const all = numbersOf(tags.get(tag))
    if (all.length === 0 || all.length % bands !== 0) throw new Error(`it has ${all.length} pieces for ${bands} bands`)
    return all.slice((band * all.length) / bands, ((band + 1) * all.length) / bands)
  }
  const [starts, lengths] = [ofBand(offsetTag), ofBand(lengthTag)]
  withRandomAccess(source, (read, size) => {
    if (starts.some((start, i) => start + (lengths[i] ?? Infinity) > size)) throw new Error('it is truncated')
    const order = read(0, 2)
    const integer = (bytes: number, value: number): Buffer => {
      const buffer = Buffer.alloc(bytes)
      buffer.writeUIntLE(value, 0, Math.min(bytes, 6))
      return String(order) === 'MM' ? buffer.reverse() : buffer
    }
    let end: number = headerBytes
    const append = (bytes: Buffer): number => {
      appendFileSync(target, bytes)
      return (end += bytes.length) - bytes.length
    }
    writeFileSync(target, Buffer.alloc(headerBytes))
    const offsets = starts.map((start, i) => {
      const [offset, length = 0] = [end, lengths[i]]
      for (let at = 0; at < length; at += PIECE_BYTES) append(read(start + at, Math.min(PIECE_BYTES, length - at)))
      return offset
    })
    const words = (values: readonly number[]): Buffer => Buffer.concat(values.map(value => integer(word, value)))
    const fields = new Map(ENCODING.filter(tag => tags.has(tag)).map(tag => [tag, words([layout.number(tag)])]))
    fields
      .set(TAG.photometric, words([PHOTOMETRIC.grey]))
      .set(offsetTag, words(offsets))
      .set(lengthTag, words(lengths))
    const tables = tags.get(JPEG_TABLES)
    if (tables !== undefined) fields.set(JPEG_TABLES, tables.bytes)
    const entries = [...fields]
      .sort(([a], [b]) => a - b)
      .flatMap(([tag, bytes]) => [
        integer(2, tag),
        integer(2, tag === JPEG_TABLES ? UNDEFINED : LONG8),
        words([tag === JPEG_TABLES ? bytes.length : bytes.length / word]),
        bytes.length <= word ? Buffer.concat([bytes], word) : words([append(bytes)])
      ])
    const directory = append(Buffer.concat([words([fields.size]), ...entries, words([0])]))
    const header = Buffer.concat([order, integer(2, version), integer(2, word), integer(2, 0), words([directory])])
    writeFileSync(target, header, { flag: 'r+' })
  })
}

/** The pixels of all bands, in pieces of whole rows. */
export function* interleaved(
  bands: readonly PixelReader[],
  { width, height }: Size,
  format: PixelFormat
): Iterable<Buffer> {
  // as integers, so that a NaN keeps its bits
  const Samples = SAMPLES[format.depth === 'float' ? 'uint' : format.depth]
  const rows = Math.ceil(PIECE_BYTES / (width * pixelBytes(format)))
  for (let top = 0; top < height; top += rows) {
    const area = { left: 0, top, width, height: Math.min(rows, height - top) }
    const count = width * area.height
    const pixels = new Samples(count * bands.length)
    for (const [band, read] of bands.entries()) {
      const { buffer, byteOffset } = read(area)
      const samples = new Samples(buffer, byteOffset, count)
      for (let i = 0; i < count; i++) pixels[i * bands.length + band] = samples[i] ?? 0
    }
    yield Buffer.from(pixels.buffer)
  }
}
