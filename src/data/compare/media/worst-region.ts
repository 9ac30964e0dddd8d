import { type Both, both, Mismatch } from '../pair.ts'

export type MediaSamples = Uint8Array | Uint16Array | Float64Array

/** A region of two media, with the pair of samples that differs most. */
export interface RegionDifference {
  readonly place: string
  readonly expected: string
  readonly actual: string
  readonly psnr: number
}

/** How two streams differ. Both fields are undefined if all samples are identical. */
export interface StreamDifference {
  /** measured against the peak of the whole stream */
  readonly worst: RegionDifference | undefined
  /** a change that rounding does not explain, whatever that PSNR */
  readonly local: (RegionDifference & { readonly isClear: boolean }) | undefined
}

export function psnrBetween(peak: number, meanSquaredError: number): number {
  return 10 * Math.log10(peak ** 2 / meanSquaredError)
}

export function showSample(value: number | undefined): string {
  return String(Number(value?.toPrecision(6)))
}

/** Keeps the region with the largest mean squared error. An average over a file would hide one forged frame. */
export class WorstRegion {
  #error = 0
  #peak: number
  #found: Omit<RegionDifference, 'psnr'> | undefined

  /** @param minPeak a quiet sound or a 12-bit image is measured against its own peak, down to this one */
  constructor(minPeak: number) {
    this.#peak = minPeak
  }

  /** A region is `width` samples from `start`, repeated every `stride` to the end of the arrays. */
  add([a, b]: Both<MediaSamples>, start: number, width: number, stride: number, placeOf: (at: number) => string): void {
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
    const [expected, actual] = both([a, b], samples => showSample(samples[largestAt]))
    this.#found = { place: placeOf(largestAt), expected, actual }
  }

  /** Undefined if all samples are identical. */
  result(): RegionDifference | undefined {
    return this.#found && { ...this.#found, psnr: psnrBetween(this.#peak, this.#error) }
  }
}
