import { closeSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import sharp, { type Metadata, type Sharp } from 'sharp'
import { type ProgramFile, ReportedFailure, warn } from '../program.ts'
import { type Area, convert, pixelBytes, type PixelFormat, SAMPLES, type Size } from './pixels.ts'

/** Images are read in strips, so this bounds time, not memory. */
const MAX_PIXELS = 10_000_000_000
/** A file in libvips' own format is this header, then the pixels as they lie in memory. */
const VIPS_HEADER = { bytes: 64, xres: 32, yres: 36 } as const
/** Colour spaces whose samples pass through. Others, such as Lab, are converted to sRGB. */
const MODELS: Readonly<Record<string, PixelFormat['model']>> = {
  ...{ 'b-w': 'grey', grey16: 'grey', multiband: 'grey', cmyk: 'cmyk' },
  ...{ srgb: 'rgb', rgb: 'rgb', rgb16: 'rgb', scrgb: 'rgb' }
}

/** Pixels per millimetre. */
export type Resolution = readonly [x: number, y: number]

/** One page of an image, auto-oriented, with its samples unchanged. */
export class Page {
  readonly file: ProgramFile
  readonly metadata: Metadata
  readonly format: PixelFormat
  readonly size: Size
  readonly #number: number

  private constructor(file: ProgramFile, number: number, metadata: Metadata) {
    const { space, depth, channels, hasAlpha, autoOrient } = metadata
    const model = MODELS[space]
    if (!(depth in SAMPLES)) throw new Error(`its samples are ${depth}`)
    if (model === undefined) warn(`${file.name} is converted from the colour space ${space} to 8-bit sRGB`)
    this.file = file
    this.metadata = metadata
    this.size = autoOrient
    this.#number = number
    this.format =
      model === undefined
        ? { model: 'rgb', depth: 'uchar', channels: hasAlpha ? 4 : 3 }
        : { model, depth: depth as PixelFormat['depth'], channels }
  }

  static async open(file: ProgramFile, number = 0): Promise<Page> {
    return await reading(file, async () => new Page(file, number, await sharp(file.path, options(number)).metadata()))
  }

  /** By default sharp would convert to 8-bit sRGB. */
  pipeline(): Sharp {
    const { space, format } = this.metadata
    const image = sharp(this.file.path, options(this.#number)).autoOrient()
    if (format === 'jpeg') image.on('warning', text => warn(`${this.file.name}: ${String(text)}`))
    if (!(space in MODELS)) return image
    return (space === 'cmyk' ? image.pipelineColourspace(space) : image).toColourspace(space).keepIccProfile()
  }

  /** Decodes the page into a file of `scratch`, which the next call overwrites. Returns a reader of its pixels. */
  async decode(scratch: string): Promise<(area: Area) => Buffer<ArrayBuffer>> {
    const path = join(scratch, 'page.v')
    const image = this.pipeline()
    // sharp clips signed samples in a 16-bit colour space. Only adding a channel relabels the space without converting.
    if (this.metadata.space.endsWith('16') && this.format.depth !== 'ushort')
      image.joinChannel(Buffer.alloc(1), { raw: { width: 1, height: 1, channels: 1 } }).toColourspace('multiband')
    const { channels } = await reading(this.file, async () => await image.toFile(path))
    const stored = { ...this.format, channels }
    return ({ left, top, width, height }) => {
      const bytes = pixelBytes(stored)
      const pixels = Buffer.alloc(width * height * bytes)
      const fd = openSync(path, 'r')
      for (let y = 0; y < height; y++)
        readSync(
          fd,
          pixels,
          y * width * bytes,
          width * bytes,
          VIPS_HEADER.bytes + ((top + y) * this.size.width + left) * bytes
        )
      closeSync(fd)
      return convert(pixels, stored, this.format)
    }
  }

  /** The `density` of sharp is rounded, and only horizontal. */
  async resolution(scratch: string): Promise<Resolution> {
    const path = join(scratch, 'corner.v')
    const corner = sharp(this.file.path, options(this.#number)).extract({ left: 0, top: 0, width: 1, height: 1 })
    await reading(this.file, async () => await corner.toColourspace(this.metadata.space).toFile(path))
    const header = headOf(path, VIPS_HEADER.bytes)
    const [x, y] = [header.readFloatLE(VIPS_HEADER.xres), header.readFloatLE(VIPS_HEADER.yres)]
    return (this.metadata.orientation ?? 1) > 4 ? [y, x] : [x, y]
  }
}

/** Decoders warn of the private tags of microscopes and of quirks of phones, which must not fail a job. */
const options = (page: number) =>
  ({ limitInputPixels: MAX_PIXELS, limitInputChannels: false, failOn: 'error', page }) as const

export function headOf(path: string, bytes: number): Buffer {
  const head = Buffer.alloc(bytes)
  const fd = openSync(path, 'r')
  readSync(fd, head)
  closeSync(fd)
  return head
}

export async function reading<T>({ name }: ProgramFile, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (error) {
    throw new ReportedFailure(
      `${name} cannot be read as an image: ${(error as Error).message}`,
      /\.hei[cf]$/i.test(name)
        ? 'HEIC needs a decoder that sharp lacks: convert it first, such as with "heif-convert FILE FILE.png"'
        : 'open it in a viewer; leave it out of the input, or convert it to PNG, or to TIFF of up to 32 bits'
    )
  }
}
