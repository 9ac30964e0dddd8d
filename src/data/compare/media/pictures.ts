import { type Both, both } from '../pair.ts'
import { Unsupported } from '../region.ts'
import { type Decoding, readBoth, type StreamFacts } from './ffmpeg.ts'
import { type MediaSamples, showSample, type StreamDifference, WorstRegion } from './worst-region.ts'

/** The side of a square region, in pixels. */
export const REGION_PIXELS = { image: 8, video: 32 } as const

/**
 * Rounding moves scattered pixels, up as often as down. It does not move a solid square one way, unless so many pixels
 * move that one appears by chance.
 */
const ONE_WAY = { minSide: 4, clearSide: 8, maxSide: 127, maxChance: 1e-6 } as const

/** Compares pictures band by band. A band is the rows of one plane that make up a row of regions. */
export class PictureComparison {
  readonly #regionSize: number
  readonly #worst = new WorstRegion(255)
  /** for each plane and column, the side of the square that ends in the last row; negative if it moved down */
  readonly #squares: Int8Array[] = []
  #largest: { side: number; place: string; expected: string; actual: string } | undefined
  readonly #samples = { all: 0, up: 0, down: 0 }

  constructor(regionSize: number) {
    this.#regionSize = regionSize
  }

  /** @param top the band's first row */
  add(band: Both<MediaSamples>, plane: number, width: number, top: number, placeOf: (at: number) => string): void {
    const squares = (this.#squares[plane] ??= new Int8Array(width))
    const isSame = band[0].BYTES_PER_ELEMENT === 1 && Buffer.compare(...(band as Both<Uint8Array>)) === 0
    this.#samples.all += band[0].length
    if (top === 0 || isSame) squares.fill(0)
    if (isSame) return
    for (const [left, columns] of spans(width, this.#regionSize)) this.#worst.add(band, left, columns, width, placeOf)
    this.#growSquares(band, squares, placeOf)
  }

  #growSquares([a, b]: Both<MediaSamples>, squares: Int8Array, placeOf: (at: number) => string): void {
    for (let at = 0; at < a.length;)
      for (let x = 0, left = 0, diagonal = 0; x < squares.length; x++, at++) {
        const way = Math.sign((b[at] as number) - (a[at] as number))
        const above = squares[x] as number
        if (way === 0) left = 0
        else {
          this.#samples[way > 0 ? 'up' : 'down']++
          const side = 1 + Math.max(0, Math.min(way * left, way * above, way * diagonal, ONE_WAY.maxSide - 1))
          left = way * side
          if (side > (this.#largest?.side ?? ONE_WAY.minSide - 1))
            this.#largest = { side, place: placeOf(at), expected: showSample(a[at]), actual: showSample(b[at]) }
        }
        squares[x] = left
        diagonal = above
      }
  }

  /** @param isLossless a lossy encoder turns rounding into steps of whole blocks */
  result(isLossless: boolean): StreamDifference {
    const worst = this.#worst.result()
    if (!isLossless || worst === undefined || this.#largest === undefined) return { worst, local: undefined }
    const { side, place, ...values } = this.#largest
    const { all, up, down } = this.#samples
    // noise may be confined to a part of the picture, where it is denser
    const share = Math.min(0.5, Math.sqrt(Math.min(up, down) / all))
    if (all * share ** (side * side) > ONE_WAY.maxChance) return { worst, local: undefined }
    const local = { ...values, place: `${place}, where ${side} × ${side} pixels moved one way` }
    return { worst, local: { ...local, psnr: worst.psnr, isClear: side >= ONE_WAY.clearSide } }
  }
}

/** Planar formats stay as they are. Others are converted to one without loss. */
function planarFormat(format: string): string {
  if (/^(yuv[aj]?4(20|22|44)p|gbra?p|gray)(\d+le)?$/.test(format)) return format
  if (/f(16|32)|^(unknown)?$/.test(format)) throw new Unsupported()
  const isDeep = /[lb]e$/.test(format)
  return `${format.startsWith('gray') ? 'gray' : 'gbrap'}${isDeep ? '16le' : ''}`
}

export function pictureDecoding(stream: StreamFacts, kind: 'image' | 'video', isLossless: boolean): Decoding {
  const [regionSize, isImage] = [REGION_PIXELS[kind], kind === 'image']
  const format = planarFormat(stream['pix_fmt'] ?? '')
  const sampleBytes = format.endsWith('le') ? 2 : 1
  const full = { x: 1, y: 1 }
  const chroma = { x: /42[02]/.test(format) ? 2 : 1, y: format.includes('420') ? 2 : 1 }
  const planes = format.startsWith('gray') ? [full] : [full, chroma, chroma, ...(/^...a/.test(format) ? [full] : [])]
  if (!(Number(stream['width']) * Number(stream['height']) > 0)) throw new Unsupported()
  const compare: Decoding['compare'] = async readers => {
    const comparison = new PictureComparison(regionSize)
    for (let frame = 1; ; frame++)
      for (const [plane, step] of planes.entries()) {
        const width = Math.ceil(Number(stream['width']) / step.x)
        const height = Math.ceil(Number(stream['height']) / step.y)
        for (const [top, rows] of spans(height, regionSize)) {
          const blocks = await readBoth(readers, rows * width * sampleBytes, `frame ${frame}`)
          if (blocks[0].length === 0) return comparison.result(isLossless)
          const band = sampleBytes === 1 ? blocks : both(blocks, it => new Uint16Array(it.buffer, 0, it.length / 2))
          const placeOf = (at: number): string =>
            `${isImage ? '' : `frame ${frame}, `}pixel (${(at % width) * step.x}, ` +
            `${(top + Math.floor(at / width)) * step.y})`
          comparison.add(band, plane, width, top, placeOf)
        }
      }
  }
  // new timestamps give one picture for each decoded frame, in every version of ffmpeg
  return { args: ['-vf', 'settb=1,setpts=N', '-r', '1', '-f', 'rawvideo', '-pix_fmt', format], compare }
}

/** Starts and lengths. The last span takes the remainder, since a sliver would be judged by a few samples. */
export function* spans(total: number, size: number): Generator<readonly [number, number]> {
  let start = 0
  for (; start + 2 * size <= total; start += size) yield [start, size]
  yield [start, total - start]
}
