import { hash } from 'node:crypto'
import { crc32 } from 'node:zlib'
import { READ_BLOCK_BYTES, expect, type Region, Unsupported } from '../region.ts'

// Outlines of image files; see containers.ts.

/** A part of an outline: a description that must be identical, or text that is no part of the picture. */
export type Part = string | Region

const MAX_EXIF_BYTES = 1024 * 1024

/** Exif data counts apart from its dates, since it can turn a picture. */
export function exifOutline(exif: Region): readonly Part[] {
  if (exif.size > MAX_EXIF_BYTES) return [`Exif ${exif.digest()}`]
  const dates: Region[] = []
  const undated = exif.text(0, exif.size).replaceAll(/\d{4}:\d\d:\d\d \d\d:\d\d:\d\d/g, (date, at: number) => {
    dates.push(exif.slice(at, date.length))
    return ''
  })
  return [`Exif ${exif.size} ${hash('sha256', undated)}`, ...dates]
}

/** Each chunk starts with its type. */
export function* pngChunks(file: Region): Generator<Region> {
  let at = 8
  for (let type = ''; type !== 'IEND';) {
    const chunk = file.slice(at + 4, 4 + file.read(at, 4).readUInt32BE())
    type = chunk.text(0, 4)
    at += 8 + chunk.size
    let checksum = 0
    for (const block of chunk.blocks()) checksum = crc32(block, checksum)
    expect(checksum === file.read(at - 4, 4).readUInt32BE(), 'a chunk has a wrong checksum')
    yield chunk
  }
  expect(at === file.size, 'bytes follow the image')
}

export function* pngOutline(file: Region): Generator<Part> {
  let previous = ''
  for (const chunk of pngChunks(file)) {
    const type = chunk.text(0, 4)
    if (type === 'acTL') throw new Unsupported()
    // the chunks of pixels vary in number, but nothing may stand between them
    if (type === 'IDAT') yield* previous === type ? [] : [type]
    else if (['tIME', 'tEXt', 'zTXt', 'iTXt'].includes(type)) yield chunk
    else if (type === 'eXIf') yield* exifOutline(chunk)
    else yield `${type} ${chunk.digest()}`
    previous = type
  }
}

const JPEG = {
  huffmanTable: 0xc4,
  end: 0xd9,
  scan: 0xda,
  quantizationTable: 0xdb,
  exifOrXmp: 0xe1,
  comment: 0xfe
} as const

export function* jpegOutline(file: Region): Generator<Part> {
  let at = 2
  for (;;) {
    const head = file.read(at, 4)
    const marker = head.readUInt8(1)
    expect(head[0] === 0xff, 'it has bytes between its segments')
    if (marker === JPEG.end) break
    const segment = file.slice(at, 2 + head.readUInt16BE(2))
    const isTable = marker === JPEG.huffmanTable || marker === JPEG.quantizationTable
    if (marker === JPEG.exifOrXmp && segment.text(4, 5) === 'Exif\0') yield* exifOutline(segment)
    else if (marker === JPEG.exifOrXmp || marker === JPEG.comment) yield segment
    else yield `segment ${marker.toString(16)} ${isTable ? '' : segment.digest()}`
    at = marker === JPEG.scan ? nextMarker(file, at + segment.size) : at + segment.size
  }
  expect(at + 2 === file.size, 'bytes follow the image')
}

/** Inside a scan, 0xff is followed by a zero or a restart marker. */
function nextMarker(file: Region, from: number): number {
  for (let at = from; at < file.size; at += READ_BLOCK_BYTES) {
    const found = file.text(at, READ_BLOCK_BYTES + 1).search(/\xff[^\0\xd0-\xd7]/)
    if (found >= 0) return at + found
  }
  return file.size
}

const TIFF = { offsets: [273, 324], byteCounts: [279, 325], dateTime: 306, sampleFormat: 339 }
/** By field type. */
const TIFF_VALUE_BYTES = [0, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8]
const MAX_TIFF_STRIPS = 1_000_000

/** ffmpeg reads only the first page, and only unsigned integers exactly. */
export function* tiffOutline(file: Region): Generator<Part> {
  const isLittleEndian = file.text(0, 1) === 'I'
  const uint = (region: Region, at: number, bytes: number): number =>
    region.read(at, bytes)[isLittleEndian ? 'readUIntLE' : 'readUIntBE'](0, bytes)
  const directory = file.slice(uint(file, 4, 4))
  const entries = uint(directory, 0, 2)
  if (uint(directory, 2 + 12 * entries, 4) !== 0) throw new Unsupported()
  let pixelBytes = 0
  for (let i = 0; i < entries; i++) {
    const entry = directory.slice(2 + 12 * i, 12)
    const [tag, type, count] = [uint(entry, 0, 2), uint(entry, 2, 2), uint(entry, 4, 4)]
    const bytes = TIFF_VALUE_BYTES[type] ?? 0
    const value = bytes * count <= 4 ? entry.slice(8, bytes * count) : file.slice(uint(entry, 8, 4), bytes * count)
    // tags that point to further directories: sub-images, Exif and GPS
    if ([330, 34_665, 34_853].includes(tag) || count > MAX_TIFF_STRIPS) throw new Unsupported()
    if (tag === TIFF.sampleFormat && uint(value, 0, bytes) !== 1) throw new Unsupported()
    if (TIFF.byteCounts.includes(tag))
      for (let at = 0; at < value.size; at += bytes) pixelBytes += uint(value, at, bytes)
    const varies = [...TIFF.offsets, ...TIFF.byteCounts, TIFF.dateTime].includes(tag)
    if (tag === TIFF.dateTime) yield value
    yield `tag ${tag} ${type} ${varies ? count : value.digest()}`
  }
  // a directory that follows the pixels is aligned to two bytes
  const padding = uint(file, 4, 4) > pixelBytes ? pixelBytes % 2 : 0
  yield `${file.size - pixelBytes - padding} bytes besides the pixels`
}
