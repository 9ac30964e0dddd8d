import { type Both, both, type FileDifference, Mismatch } from '../pair.ts'
import { Unsupported } from '../region.ts'
import type { BlockReader, StreamFacts } from './ffmpeg.ts'

type Samples = Uint8Array | Uint16Array | Float64Array

/** Keeps the region with the largest mean squared error. An average over a file would hide one forged frame. */
export class WorstRegion {
  #error = 0
  #peak: number
  #found: Pick<FileDifference, 'place' | 'expected' | 'actual'> | undefined

  /** @param minPeak a quiet sound or a 12-bit image is measured against its own peak, down to this one */
  constructor(minPeak: number) {
    this.#peak = minPeak
  }

  /** A region is `width` samples from `start`, repeated every `stride` to the end of the arrays. */
  add([a, b]: Both<Samples>, start: number, width: number, stride: number, placeOf: (at: number) => string): void {
    let [sum, count, largest, largestAt, peak] = [0, 0, 0, 0, this.#peak]
    for (let row = start; row < a.length; row += stride, count += width)
      for (let at = row; at < row + width; at++) {
        const x = a[at] as number
        const y = b[at] as number
        if (x > peak && y > peak && x < Infinity) peak = Math.min(x, y)
        if (x === y || Object.is(x, y)) continue
        const square = (x - y) * (x - y)
        if (!(square < Infinity)) throw new Mismatch(placeOf(at), x, y)
        sum += square
        if (square <= largest) continue
        largest = square
        largestAt = at
      }
    this.#peak = peak
    if (sum / count <= this.#error) return
    this.#error = sum / count
    const [expected, actual] = both([a, b], samples => String(Number(samples[largestAt]?.toPrecision(6))))
    this.#found = { place: placeOf(largestAt), expected, actual }
  }

  /** Undefined if all samples are identical. */
  result(): (Omit<FileDifference, 'severity'> & { readonly psnr: number }) | undefined {
    return this.#found && { ...this.#found, psnr: 10 * Math.log10(this.#peak ** 2 / this.#error) }
  }
}

/** How one stream is decoded and compared. */
export interface Decoding {
  /** ffmpeg's output options */
  readonly args: readonly string[]
  readonly compare: (readers: Both<BlockReader>) => Promise<WorstRegion>
}

async function readBoth([a, b]: Both<BlockReader>, size: number, place: string): Promise<Both<Uint8Array>> {
  const blocks = await Promise.all([a.read(size), b.read(size)])
  if (blocks[0].length === blocks[1].length) return blocks
  const shorter = Math.min(blocks[0].length, blocks[1].length)
  throw new Mismatch(place, ...both(blocks, ({ length }) => (length === shorter ? 'the end' : 'more')))
}

/** Planar formats stay as they are. Others are converted to one without loss. */
function planarFormat(format: string): string {
  if (/^(yuv[aj]?4(20|22|44)p|gbra?p|gray)(\d+le)?$/.test(format)) return format
  if (/f(16|32)|^(unknown)?$/.test(format)) throw new Unsupported()
  const isDeep = /[lb]e$/.test(format)
  return `${format.startsWith('gray') ? 'gray' : 'gbrap'}${isDeep ? '16le' : ''}`
}

/** @param regionSize the side of a square region, in pixels */
export function pictureDecoding(stream: StreamFacts, regionSize: number, isImage: boolean): Decoding {
  const format = planarFormat(stream['pix_fmt'] ?? '')
  const sampleBytes = format.endsWith('le') ? 2 : 1
  const full = { x: 1, y: 1 }
  const chroma = { x: /42[02]/.test(format) ? 2 : 1, y: format.includes('420') ? 2 : 1 }
  const planes = format.startsWith('gray') ? [full] : [full, chroma, chroma, ...(/^...a/.test(format) ? [full] : [])]
  if (!(Number(stream['width']) * Number(stream['height']) > 0)) throw new Unsupported()
  const compare: Decoding['compare'] = async readers => {
    const worst = new WorstRegion(255)
    for (let frame = 1; ; frame++)
      for (const step of planes) {
        const width = Math.ceil(Number(stream['width']) / step.x)
        const height = Math.ceil(Number(stream['height']) / step.y)
        for (const [top, rows] of spans(height, regionSize)) {
          const blocks = await readBoth(readers, rows * width * sampleBytes, `frame ${frame}`)
          if (blocks[0].length === 0) return worst
          if (sampleBytes === 1 && Buffer.compare(...blocks) === 0) continue
          const band = sampleBytes === 1 ? blocks : both(blocks, it => new Uint16Array(it.buffer, 0, it.length / 2))
          const placeOf = (at: number): string =>
            `${isImage ? '' : `frame ${frame}, `}pixel (${(at % width) * step.x}, ` +
            `${(top + Math.floor(at / width)) * step.y})`
          for (const [left, columns] of spans(width, regionSize)) worst.add(band, left, columns, width, placeOf)
        }
      }
  }
  // new timestamps give one picture for each decoded frame, in every version of ffmpeg
  return { args: ['-vf', 'settb=1,setpts=N', '-r', '1', '-f', 'rawvideo', '-pix_fmt', format], compare }
}

/** Starts and lengths. The last span takes the remainder, since a sliver would be judged by a few samples. */
function* spans(total: number, size: number): Generator<readonly [number, number]> {
  let start = 0
  for (; start + 2 * size <= total; start += size) yield [start, size]
  yield [start, total - start]
}

const WINDOW_SAMPLES = 1024
const MIN_SOUND_PEAK = 1 / 32

export function soundDecoding(stream: StreamFacts): Decoding {
  const [channels, rate] = [Number(stream['channels']), Number(stream['sample_rate'])]
  if (!(channels > 0)) throw new Unsupported()
  const compare: Decoding['compare'] = async readers => {
    const worst = new WorstRegion(MIN_SOUND_PEAK)
    for (let start = 0; ; start += WINDOW_SAMPLES) {
      const placeOf = (at: number): string =>
        `${((start + at / channels) / rate).toFixed(3)} s, channel ${1 + (at % channels)}`
      const blocks = await readBoth(readers, WINDOW_SAMPLES * channels * 8, placeOf(0))
      if (blocks[0].length === 0) return worst
      const window = both(blocks, ({ buffer, length }) => new Float64Array(buffer, 0, length / 8))
      for (let channel = 0; channel < channels; channel++) worst.add(window, channel, 1, channels, placeOf)
    }
  }
  return { args: ['-af', 'asetpts=N/SR/TB', '-f', 'f64le'], compare }
}
