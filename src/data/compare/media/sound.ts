import { type Both, both } from '../pair.ts'
import { Unsupported } from '../region.ts'
import { type Decoding, readBoth, type StreamFacts } from './ffmpeg.ts'
import { psnrBetween, showSample, type StreamDifference, WorstRegion } from './worst-region.ts'

const WINDOW_SAMPLES = 1024
const MIN_PEAK = 1 / 32
/**
 * Lossy encoders replace noise with other noise of the same level. That gives 9 dB, whereas another tone of that level
 * gives 0 dB.
 */
const SUBSTITUTED_NOISE = { minPsnr: 5, maxPowerRatio: 4 } as const
/** 6 dB, or twice the allowed error. */
const CLEAR_DECIBELS = 6

/** One window of one channel. */
interface Window {
  readonly place: () => string
  readonly peak: number
  readonly error: number
  readonly powers: Both<number>
}

function windowOf([a, b]: Both<Float64Array>, start: number, stride: number, place: () => string): Window {
  let [peak, error, powerA, powerB, count] = [MIN_PEAK, 0, 0, 0, 0]
  for (let at = start; at < a.length; at += stride, count++) {
    const x = a[at] as number
    const y = b[at] as number
    if (!Number.isFinite(x - y)) continue
    peak = Math.max(peak, Math.abs(x), Math.abs(y))
    error += (x - y) * (x - y)
    powerA += x * x
    powerB += y * y
  }
  return { place, peak, error: error / count, powers: [powerA / count, powerB / count] }
}

/** Judges each window at its own level, or at that of a neighbour: an encoder spreads the error of a loud one. */
class OwnLevel {
  readonly #required: number
  readonly #isLossless: boolean
  /** the last two windows of each channel */
  readonly #recent: (readonly [Window | undefined, Window | undefined])[] = []
  worst: StreamDifference['local']

  constructor(required: number, isLossless: boolean) {
    this.#required = required
    this.#isLossless = isLossless
  }

  /** @param next undefined at the end */
  add(channel: number, next: Window | undefined): void {
    const [before, window] = this.#recent[channel] ?? []
    this.#recent[channel] = [window, next]
    if (window === undefined) return
    const psnr = psnrBetween(Math.max(before?.peak ?? 0, window.peak, next?.peak ?? 0), window.error)
    if (psnr >= (this.worst?.psnr ?? this.#required)) return
    const hasSameLevel = Math.max(...window.powers) <= SUBSTITUTED_NOISE.maxPowerRatio * Math.min(...window.powers)
    if (!this.#isLossless && hasSameLevel && psnr >= SUBSTITUTED_NOISE.minPsnr) return
    const [expected, actual] = both(window.powers, power => `RMS ${showSample(Math.sqrt(power))}`)
    this.worst = { place: window.place(), expected, actual, psnr, isClear: psnr < this.#required - CLEAR_DECIBELS }
  }
}

/** @param required the default PSNR */
export function soundDecoding(stream: StreamFacts, required: number, isLossless: boolean): Decoding {
  const [channels, rate] = [Number(stream['channels']), Number(stream['sample_rate'])]
  if (!(channels > 0)) throw new Unsupported()
  const compare: Decoding['compare'] = async readers => {
    const [worst, ownLevel] = [new WorstRegion(MIN_PEAK), new OwnLevel(required, isLossless)]
    for (let start = 0; ; start += WINDOW_SAMPLES) {
      const placeOf = (at: number): string =>
        `${((start + at / channels) / rate).toFixed(3)} s, channel ${1 + (at % channels)}`
      const blocks = await readBoth(readers, WINDOW_SAMPLES * channels * 8, placeOf(0))
      const isEnd = blocks[0].length === 0
      const samples = both(blocks, ({ buffer, length }) => new Float64Array(buffer, 0, length / 8))
      for (let channel = 0; channel < channels; channel++) {
        if (!isEnd) worst.add(samples, channel, 1, channels, placeOf)
        ownLevel.add(channel, isEnd ? undefined : windowOf(samples, channel, channels, () => placeOf(channel)))
      }
      if (isEnd) return { worst: worst.result(), local: ownLevel.worst }
    }
  }
  return { args: ['-af', 'asetpts=N/SR/TB', '-f', 'f64le'], compare }
}
