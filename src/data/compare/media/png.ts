import { createInflate } from 'node:zlib'
import { inflate } from '../archives/members.ts'
import { type Both, both } from '../pair.ts'
import { expect, READ_BLOCK_BYTES, type Region } from '../region.ts'
import { BlockReader } from './ffmpeg.ts'
import { pngChunks } from './images.ts'
import { PictureComparison, REGION_PIXELS, spans } from './pictures.ts'
import type { StreamDifference } from './worst-region.ts'

// PNG is decoded here, since starting ffmpeg costs a hundred times as much as a small image.

/** By colour type. */
const CHANNELS = [1, 0, 3, 1, 2, 0, 4]
const PALETTE = 3
const MAX_ROW_BYTES = 4 * 1024 * 1024
const MAX_CHUNKS = 1_000_000

interface Header {
  readonly width: number
  readonly height: number
  readonly depth: number
  readonly channels: number
  readonly hasPalette: boolean
}

/** Undefined for an image that is left to ffmpeg: an interlaced, invalid or very wide one. */
export function pngHeaderOf(file: Region): Header | undefined {
  const head = file.read(12, 17)
  if (head.length < 17 || head.toString('latin1', 0, 4) !== 'IHDR' || head.readUIntBE(14, 3) !== 0) return undefined
  const [width, height] = [head.readUInt32BE(4), head.readUInt32BE(8)]
  const [depth, type] = [head.readUInt8(12), head.readUInt8(13)]
  const channels = CHANNELS[type] ?? 0
  const rowBytes = (width * channels * Math.max(depth, 8)) / 8
  const isValid = (channels === 1 ? [1, 2, 4, 8, 16] : [8, 16]).includes(depth) && height > 0 && rowBytes > 0
  return isValid && rowBytes <= MAX_ROW_BYTES
    ? { width, height, depth, channels, hasPalette: type === PALETTE }
    : undefined
}

/** Both files must have this header, and the same palette. */
export async function comparePngPixels(files: Both<Region>, header: Header): Promise<StreamDifference> {
  const { width, height } = header
  const [a, b] = both(files, file => new PngDecoder(file, header))
  const comparison = new PictureComparison(REGION_PIXELS.image)
  try {
    for (const [top, rows] of spans(height, REGION_PIXELS.image)) {
      const [planes, others] = [await a.planes(rows), await b.planes(rows)]
      const placeOf = (at: number): string => `pixel (${at % width}, ${top + Math.floor(at / width)})`
      for (const [i, plane] of planes.entries())
        comparison.add([plane, others[i] as typeof plane], i, width, top, placeOf)
    }
    for (const { reader } of [a, b]) expect((await reader.read(1)).length === 0, 'data follows its last row')
    return comparison.result(true)
  } finally {
    for (const { reader } of [a, b]) await reader.close()
  }
}

class PngDecoder {
  readonly reader: BlockReader
  readonly #header: Header
  /** for each plane, its value by palette index */
  readonly #palette: readonly Uint8Array[] | undefined
  /** the row above, and then the current one */
  #rows: Both<Uint8Array>

  constructor(file: Region, header: Header) {
    const data: Region[] = []
    const tables = new Map<string, Buffer>()
    for (const chunk of pngChunks(file)) {
      const type = chunk.text(0, 4)
      if (type === 'IDAT') expect(data.push(chunk.slice(4)) <= MAX_CHUNKS, 'it has too many chunks')
      else if (type === 'PLTE' || type === 'tRNS') tables.set(type, chunk.read(4, 3 * 256))
    }
    const plane = (valueOf: (index: number) => number): Uint8Array =>
      Uint8Array.from({ length: 256 }, (_, i) => valueOf(i))
    const colours = [0, 1, 2].map(channel => plane(i => tables.get('PLTE')?.[3 * i + channel] ?? 0))
    this.#palette = header.hasPalette ? [...colours, plane(i => tables.get('tRNS')?.[i] ?? 255)] : undefined
    this.#header = header
    const rowBytes = Math.ceil((header.width * header.channels * header.depth) / 8)
    this.#rows = [new Uint8Array(rowBytes), new Uint8Array(rowBytes)]
    this.reader = new BlockReader(inflate(data, createInflate({ chunkSize: READ_BLOCK_BYTES })))
  }

  /** The next rows, with one array for each channel. */
  async planes(rows: number): Promise<readonly (Uint8Array | Uint16Array)[]> {
    const { width, depth, channels } = this.#header
    const stride = 1 + this.#rows[0].length
    const filtered = await this.reader.read(rows * stride)
    expect(filtered.length === rows * stride, 'it ends early')
    const planes = Array.from({ length: channels }, () => new (depth === 16 ? Uint16Array : Uint8Array)(rows * width))
    const scale = depth < 8 && this.#palette === undefined ? 255 / (2 ** depth - 1) : 1
    for (let y = 0; y < rows; y++) {
      const [above, row] = (this.#rows = [this.#rows[1], this.#rows[0]])
      unfilter(filtered.subarray(y * stride, (y + 1) * stride), above, row, Math.ceil((channels * depth) / 8))
      for (const [channel, plane] of planes.entries())
        for (let x = 0; x < width; x++) plane[y * width + x] = scale * sampleAt(row, x * channels + channel, depth)
    }
    return this.#palette?.map(table => Uint8Array.from(planes[0] ?? [], index => table[index] ?? 0)) ?? planes
  }
}

function sampleAt(row: Uint8Array, index: number, depth: number): number {
  if (depth === 8) return row[index] as number
  if (depth === 16) return ((row[2 * index] as number) << 8) | (row[2 * index + 1] as number)
  const bit = index * depth
  return ((row[bit >> 3] as number) >> (8 - depth - (bit & 7))) & ((1 << depth) - 1)
}

const FILTER = { none: 0, sub: 1, up: 2, average: 3, paeth: 4 } as const

/** @param filtered starts with its filter type */
function unfilter(filtered: Uint8Array, above: Uint8Array, row: Uint8Array, pixelBytes: number): void {
  const type = filtered[0] as number
  expect(type <= FILTER.paeth, 'a row has an unknown filter')
  row.set(filtered.subarray(1))
  if (type === FILTER.none) return
  for (let i = 0; i < row.length; i++) {
    const left = i < pixelBytes ? 0 : (row[i - pixelBytes] as number)
    const up = above[i] as number
    let predicted = type === FILTER.sub ? left : type === FILTER.up ? up : (left + up) >> 1
    if (type === FILTER.paeth) predicted = paeth(left, up, i < pixelBytes ? 0 : (above[i - pixelBytes] as number))
    row[i] = (row[i] as number) + predicted
  }
}

function paeth(left: number, up: number, diagonal: number): number {
  const fromLeft = Math.abs(up - diagonal)
  const fromUp = Math.abs(left - diagonal)
  const fromDiagonal = Math.abs(left + up - 2 * diagonal)
  if (fromLeft <= fromUp && fromLeft <= fromDiagonal) return left
  return fromUp <= fromDiagonal ? up : diagonal
}
