import { quoted } from '../../../../model/shell-word.ts'
import type { PixelFormat } from './pixels.ts'
import { numbersOf, PHOTOMETRIC, TAG, type Tags } from './tiff.ts'

// How a page of a TIFF stores its samples. Only listed layouts count as exact; every other one is named to the user.

const SEPARATE_PLANES = 2
export const PREMULTIPLIED_ALPHA = 1
const SAMPLE_FORMATS: Readonly<Record<number, string>> = {
  1: 'uint',
  2: 'int',
  3: 'float',
  4: 'uint',
  5: 'complex',
  6: 'complex'
}
const EXACT_TYPES: Readonly<Record<string, PixelFormat['depth']>> = {
  ...{ uint8: 'uchar', int8: 'char', uint16: 'ushort', int16: 'short' },
  ...{ uint32: 'uint', int32: 'int', float32: 'float' }
}
const EXACT_MODELS: Readonly<Record<number, PixelFormat['model']>> = {
  [PHOTOMETRIC.grey]: 'grey',
  [PHOTOMETRIC.rgb]: 'rgb',
  [PHOTOMETRIC.cmyk]: 'cmyk'
}
const CONVERTED_MODELS: Readonly<Record<number, string>> = {
  [PHOTOMETRIC.inverted]: 'it stores white as 0, which becomes the highest value',
  [PHOTOMETRIC.palette]: 'its palette indices become colours'
}
const COMPRESSIONS: Readonly<Record<number, string>> = {
  ...{ 1: 'no', 2: 'CCITT', 3: 'CCITT', 4: 'CCITT', 5: 'LZW', 6: 'old JPEG', 7: 'JPEG', 8: 'Deflate' },
  ...{ 32_773: 'PackBits', 32_946: 'Deflate' },
  ...{ 34_712: 'JPEG 2000', 34_887: 'LERC', 34_925: 'LZMA', 50_000: 'zstd', 50_001: 'WebP', 50_002: 'JPEG XL' }
}

export class TiffLayout {
  readonly tags: Tags
  readonly bands: number
  readonly #bits: number
  readonly #kind: string
  readonly #photometric: number
  readonly #compression: string
  readonly #isPlanar: boolean

  constructor(tags: Tags) {
    this.tags = tags
    this.bands = this.number(TAG.samplesPerPixel)
    this.#bits = this.number(TAG.bitsPerSample)
    this.#kind = SAMPLE_FORMATS[this.number(TAG.sampleFormat)] ?? 'unknown'
    this.#compression = COMPRESSIONS[this.number(TAG.compression)] ?? `type ${this.number(TAG.compression)}`
    // every decoder of JPEG gives RGB
    const isJpegColour = this.#compression === 'JPEG' && this.number(TAG.photometric) === PHOTOMETRIC.yCbCr
    this.#isPlanar = this.bands > 1 && this.number(TAG.planarConfiguration) === SEPARATE_PLANES
    this.#photometric = isJpegColour && !this.#isPlanar ? PHOTOMETRIC.rgb : this.number(TAG.photometric)
  }

  /** The first value of a tag. Those of the layout default to 1. */
  number(tag: number): number {
    return numbersOf(this.tags.get(tag))[0] ?? 1
  }

  get isTiled(): boolean {
    return this.tags.has(TAG.tileOffsets)
  }

  /** Whether the libtiff of sharp is known to have one for its compression. */
  get hasDecoder(): boolean {
    return ['no', 'LZW', 'JPEG', 'Deflate', 'PackBits', 'WebP', 'CCITT'].includes(this.#compression)
  }

  /** Undefined unless libvips passes such samples through. */
  get format(): PixelFormat | undefined {
    const [model, depth] = [EXACT_MODELS[this.#photometric], EXACT_TYPES[this.#kind + this.#bits]]
    return model === undefined || depth === undefined ? undefined : { model, depth, channels: this.bands }
  }

  /** libvips reads separate planes correctly only from strips of plain colour. It scrambles or refuses the others. */
  get needsInterleaving(): boolean {
    const isPlainColour = this.format !== undefined && this.format.model !== 'grey'
    return this.#isPlanar && (this.isTiled || !isPlainColour)
  }

  /** What reading does to the samples. */
  get changes(): readonly string[] {
    const type = this.#kind + this.#bits
    return [
      type in EXACT_TYPES
        ? []
        : `its ${type} samples are ${this.#kind === 'float' ? 'converted' : 'scaled'} to another type`,
      this.#photometric in EXACT_MODELS
        ? []
        : (CONVERTED_MODELS[this.#photometric] ?? `its photometric interpretation ${this.#photometric} is not kept`),
      numbersOf(this.tags.get(TAG.extraSamples)).includes(PREMULTIPLIED_ALPHA)
        ? 'its premultiplied alpha becomes plain alpha, which changes the colour samples'
        : [],
      this.number(TAG.imageDepth) > 1 ? 'only the first slice of its volume is read' : []
    ].flat()
  }

  get description(): string {
    const order = this.#isPlanar ? ' band by band' : ''
    const pieces = this.isTiled ? 'tiles' : 'strips'
    const samples = `${this.bands} × ${this.#kind}${this.#bits}`
    return `TIFF of ${samples}${order}, in ${pieces} with ${this.#compression} compression`
  }

  /** A command that copies the stored samples into an exact layout. Most converters would scale them. */
  conversion(name: string): string {
    if (this.#kind === 'complex') return 'save its real and imaginary parts as two bands of float32'
    const bits = this.#kind === 'float' ? 32 : ([8, 16].find(each => each >= this.#bits) ?? 32)
    const [model, colours] = this.#photometric === PHOTOMETRIC.rgb ? [PHOTOMETRIC.rgb, 3] : [PHOTOMETRIC.grey, 1]
    const script =
      `import sys,tifffile as t; w=t.TiffWriter('new.tif',bigtiff=True); ` +
      `[w.write(p.asarray().astype('${this.#kind}${bits}'),photometric=${model},planarconfig=p.planarconfig,` +
      `extrasamples=[0]*${this.bands - colours}) for p in t.TiffFile(sys.argv[1]).pages]; w.close()`
    const proviso = this.#bits > 32 ? 'if 32 bits are enough, ' : ''
    return `${proviso}copy its samples with tifffile and imagecodecs: python3 -c "${script}" ${quoted(name)}`
  }
}
