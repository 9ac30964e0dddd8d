/** Sample types by their names in libvips, ordered by range. */
export const SAMPLES = {
  uchar: Uint8Array,
  char: Int8Array,
  ushort: Uint16Array,
  short: Int16Array,
  uint: Uint32Array,
  int: Int32Array,
  float: Float32Array,
  double: Float64Array
} as const

export const COLOUR_CHANNELS = { grey: 1, rgb: 3, cmyk: 4 } as const

export interface PixelFormat {
  readonly depth: keyof typeof SAMPLES
  readonly model: keyof typeof COLOUR_CHANNELS
  /** with alpha, or further bands */
  readonly channels: number
}

export interface Size {
  readonly width: number
  readonly height: number
}

export interface Area extends Size {
  readonly left: number
  readonly top: number
}

export const extraChannels = ({ model, channels }: PixelFormat): number => channels - COLOUR_CHANNELS[model]
export const pixelBytes = ({ depth, channels }: PixelFormat): number => SAMPLES[depth].BYTES_PER_ELEMENT * channels
export const sampleBits = ({ depth }: PixelFormat): number => 8 * SAMPLES[depth].BYTES_PER_ELEMENT
export const isSameFormat = (a: PixelFormat, b: PixelFormat): boolean =>
  a.depth === b.depth && a.model === b.model && a.channels === b.channels

export function fitsPng(format: PixelFormat): boolean {
  return /^u(char|short)$/.test(format.depth) && format.model !== 'cmyk' && extraChannels(format) <= 1
}

export const formatName = ({ depth, model, channels }: PixelFormat): string => `${model} with ${channels} × ${depth}`

/** A format that holds both without loss. Encoders write each PNG tile in the smallest format that its pixels allow. */
export function commonFormat(a: PixelFormat, b: PixelFormat): PixelFormat | undefined {
  if (isSameFormat(a, b)) return a
  if (!fitsPng(a) || !fitsPng(b)) return undefined
  const model = a.model === b.model ? a.model : 'rgb'
  const channels = COLOUR_CHANNELS[model] + Math.max(extraChannels(a), extraChannels(b))
  return { model, channels, depth: a.depth === b.depth ? a.depth : 'ushort' }
}

/** Widens pixels to a `commonFormat`, or drops their last channels. */
export function convert(pixels: Buffer<ArrayBuffer>, from: PixelFormat, to: PixelFormat): Buffer<ArrayBuffer> {
  if (isSameFormat(from, to)) return pixels
  const count = pixels.length / pixelBytes(from)
  const source = new SAMPLES[from.depth](pixels.buffer, pixels.byteOffset, count * from.channels)
  const target = new SAMPLES[to.depth](count * to.channels).fill(2 ** sampleBits(to) - 1)
  const factor = from.depth === to.depth ? 1 : 257
  for (let channel = 0; channel < to.channels; channel++) {
    const origin = Math.max(0, channel + COLOUR_CHANNELS[from.model] - COLOUR_CHANNELS[to.model])
    if (origin >= from.channels) continue
    for (let i = 0; i < count; i++)
      target[i * to.channels + channel] = (source[i * from.channels + origin] ?? 0) * factor
  }
  return Buffer.from(target.buffer)
}
