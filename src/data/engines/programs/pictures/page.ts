import { closeSync, mkdtempSync, openSync, readFileSync, readSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import sharp, { type Metadata, type Sharp } from 'sharp'
import { withScratch } from '../joining.ts'
import { lose } from '../lose.ts'
import { type ProgramFile, ReportedFailure, warn } from '../program.ts'
import { extractBand, interleaved, type PixelReader } from './bands.ts'
import { convert, pixelBytes, type PixelFormat, SAMPLES, type Size } from './pixels.ts'
import { INTERPRETATION, isLayoutTag } from './tags.ts'
import { TiffLayout } from './tiff-layout.ts'
import { numbersOf, readTags, type Resolution, TAG, type TiffPage, writeTiff } from './tiff.ts'
import { withRandomAccess } from '../../../../fs/read-at.ts'
import { NightshiftError } from '../../../../model/errors.ts'

/** Images are read in strips, so this bounds time, not memory. */
const MAX_PIXELS = 10_000_000_000
/** A file in libvips' own format is this header, then the pixels as they lie in memory. */
const VIPS_HEADER = { bytes: 64, xres: 32, yres: 36 } as const
const TIFF_SIGNATURE = /^(49492[ab]00|4d4d002[ab])$/
/** Colour spaces whose samples pass through. Others, such as Lab, are converted to sRGB. */
const MODELS: Readonly<Record<string, PixelFormat['model']>> = {
  ...{ 'b-w': 'grey', grey16: 'grey', multiband: 'grey', cmyk: 'cmyk' },
  ...{ srgb: 'rgb', rgb: 'rgb', rgb16: 'rgb', scrgb: 'rgb' }
}

/** What libvips says of a page, and where it has read that. */
interface Header {
  readonly input: string | Buffer
  readonly number: number
  readonly metadata: Metadata
}

/** One page of an image, auto-oriented, with its samples unchanged. */
export class Page {
  readonly file: ProgramFile
  readonly metadata: Metadata
  readonly format: PixelFormat
  readonly size: Size
  readonly layout: TiffLayout | undefined
  readonly #header: Header

  private constructor(file: ProgramFile, layout: TiffLayout | undefined, header: Header) {
    const { metadata } = header
    const { space, depth, channels, hasAlpha, autoOrient } = metadata
    const model = MODELS[space]
    if (!(depth in SAMPLES)) throw new Error(`its samples are ${depth}`)
    if (metadata.width * metadata.height > MAX_PIXELS)
      throw new ReportedFailure(
        `${file.name} has ${metadata.width} × ${metadata.height} pixels, more than ${MAX_PIXELS / 1e9} gigapixels`,
        'crop it into several files'
      )
    if (model === undefined)
      lose(`${file.name} is converted from the colour space ${space} to 8-bit sRGB`, 'convert it to RGB first')
    this.file = file
    this.metadata = metadata
    this.size = autoOrient
    this.layout = layout
    this.#header = header
    this.format =
      model === undefined
        ? { model: 'rgb', depth: 'uchar', channels: hasAlpha ? 4 : 3 }
        : { model, depth: depth as PixelFormat['depth'], channels }
  }

  static async open(file: ProgramFile, number = 0): Promise<Page> {
    const layouts = tiffLayouts(file.path)
    const layout = layouts[number]
    return await reading({ file, layout }, async () => {
      const header =
        layout?.needsInterleaving === true ? headerOfBands(layout, layouts.length) : headerOf(file.path, number)
      return new Page(file, layout, await header)
    })
  }

  /** What reading does to the samples. */
  get changes(): readonly string[] {
    const { format, bitsPerSample = 8, isPalette } = this.metadata
    if (this.layout !== undefined) return this.layout.changes
    if (format === 'png' && isPalette) return ['its palette indices become colours']
    return isPalette || bitsPerSample % 8 === 0 ? [] : [`its ${bitsPerSample}-bit samples are scaled to another type`]
  }

  reportChanges(): void {
    const { changes, file, layout } = this
    const remedy = layout?.conversion(file.name) ?? 'save them as a grey or RGB PNG of 8 or 16 bits'
    if (changes.length > 0) lose(`${file.name}: ${changes.join('; ')}`, `to keep the values, ${remedy}`)
  }

  /** Runs a pipeline that starts with this page. It may run twice, and leaves files in `scratch`. */
  async render<T>(scratch: string, finish: (image: Sharp) => Promise<T>): Promise<T> {
    const { layout, file } = this
    const isCopied = layout?.needsInterleaving === true
    const path = isCopied ? await this.#interleave(layout, scratch) : file.path
    // libvips leaves a tile that it cannot decode black, and only says so if harmless warnings are errors too
    if (layout?.isTiled === true && !isCopied)
      try {
        return await finish(this.#pipeline(path, 'warning'))
      } catch (error) {
        if (!layout.hasDecoder) throw error
        lose(
          `${file.name} may be damaged, and tiles that cannot be read become 0: ${causeOf(error)}`,
          'copy or write it again'
        )
      }
    return await finish(this.#pipeline(path, 'error'))
  }

  /** By default sharp would convert to 8-bit sRGB. */
  #pipeline(path: string, failOn: 'warning' | 'error'): Sharp {
    const { space, format } = this.metadata
    const image = sharp(path, { ...options(this.#header.number), failOn }).autoOrient()
    if (format === 'jpeg') image.on('warning', text => warn(`${this.file.name}: ${String(text)}`))
    if (!(space in MODELS)) return image
    return (space === 'cmyk' ? image.pipelineColourspace(space) : image).toColourspace(space).keepIccProfile()
  }

  async #interleave(layout: TiffLayout, scratch: string): Promise<string> {
    const target = join(scratch, 'interleaved.tif')
    await withScratch(
      async dir => {
        const path = join(dir, 'band.tif')
        const bands: PixelReader[] = []
        for (let band = 0; band < layout.bands; band++) {
          extractBand(this.file.path, layout, band, path)
          const grey = new Page({ ...this.file, path }, readLayouts(path)[0], await headerOf(path, 0))
          bands.push(await grey.#decode(mkdtempSync(join(dir, 'band-'))))
          unlinkSync(path)
        }
        const page = interleavedPage(layout)
        await writeTiff(target, [{ ...page, pixels: () => interleaved(bands, page, page.format) }], { compress: false })
      },
      join(scratch, 'bands-')
    )
    return target
  }

  /** Decodes the page into a file of `scratch`, which the next call overwrites. Returns a reader of its pixels. */
  async decode(scratch: string): Promise<PixelReader> {
    return await reading(this, async () => await this.#decode(scratch))
  }

  async #decode(scratch: string): Promise<PixelReader> {
    const path = join(scratch, 'page.v')
    const { channels } = await this.render(scratch, async image => {
      // sharp clips signed samples in a 16-bit colour space. Only adding a channel relabels it without converting.
      if (this.metadata.space.endsWith('16') && this.format.depth !== 'ushort')
        image.joinChannel(Buffer.alloc(1), { raw: { width: 1, height: 1, channels: 1 } }).toColourspace('multiband')
      return await image.toFile(path)
    })
    const stored = { ...this.format, channels }
    return ({ left, top, width, height }) => {
      const bytes = pixelBytes(stored)
      const pixels = Buffer.alloc(width * height * bytes)
      const fd = openSync(path, 'r')
      for (let y = 0; y < height; y++) {
        const position = VIPS_HEADER.bytes + ((top + y) * this.size.width + left) * bytes
        readSync(fd, pixels, y * width * bytes, width * bytes, position)
      }
      closeSync(fd)
      return convert(pixels, stored, this.format)
    }
  }

  /** The `density` of sharp is rounded, and only horizontal. */
  async resolution(scratch: string): Promise<Resolution> {
    const path = join(scratch, 'corner.v')
    const { input, number } = this.#header
    const corner = sharp(input, options(number)).extract({ left: 0, top: 0, width: 1, height: 1 })
    await reading(this, async () => await corner.toColourspace(this.metadata.space).toFile(path))
    const header = headOf(path, VIPS_HEADER.bytes)
    const [x, y] = [header.readFloatLE(VIPS_HEADER.xres), header.readFloatLE(VIPS_HEADER.yres)]
    return (this.metadata.orientation ?? 1) > 4 ? [y, x] : [x, y]
  }
}

/** Decoders warn of the private tags of microscopes and of quirks of phones, which must not fail a job. */
const options = (page: number) =>
  ({ limitInputPixels: false, limitInputChannels: false, failOn: 'error', page }) as const

async function headerOf(path: string, number: number): Promise<Header> {
  return { input: path, number, metadata: await sharp(path, options(number)).metadata() }
}

export function headOf(path: string, bytes: number): Buffer {
  return withRandomAccess(path, read => read(0, bytes))
}

const readLayouts = (path: string): TiffLayout[] => readTags(path, isLayoutTag).map(({ tags }) => new TiffLayout(tags))

let latest: { readonly path: string; readonly layouts: readonly TiffLayout[] } | undefined

/** Of each page; empty for other formats. Pages are opened one by one, so the latest file's are remembered. */
function tiffLayouts(path: string): readonly TiffLayout[] {
  if (!TIFF_SIGNATURE.test(headOf(path, 4).toString('hex'))) return []
  if (latest?.path !== path) latest = { path, layouts: readLayouts(path) }
  return latest.layouts
}

/** What a page that is stored band by band has in common with its interleaved copy. */
function interleavedPage(layout: TiffLayout): Omit<TiffPage, 'pixels'> {
  const { format } = layout
  if (format === undefined)
    throw new Error('separate bands must be grey, RGB or CMYK, and 8 to 32-bit integers or float32')
  const tags = new Map([...layout.tags].filter(([tag]) => INTERPRETATION.includes(tag)))
  return { format, tags, width: layout.number(TAG.width), height: layout.number(TAG.height) }
}

/** libvips cannot even open some such pages, so one pixel with the same tags stands in for their header. */
async function headerOfBands(layout: TiffLayout, pages: number): Promise<Header> {
  const { width, height, ...page } = interleavedPage(layout)
  const input = await withScratch(async dir => {
    const path = join(dir, 'pixel.tif')
    await writeTiff(path, [{ ...page, width: 1, height: 1, pixels: () => [Buffer.alloc(pixelBytes(page.format))] }])
    return readFileSync(path)
  })
  const autoOrient = layout.number(TAG.orientation) > 4 ? { width: height, height: width } : { width, height }
  const subifds = numbersOf(layout.tags.get(TAG.subImages)).length
  const metadata = { ...(await sharp(input, options(0)).metadata()), width, height, autoOrient, pages, subifds }
  return { input, number: 0, metadata }
}

/** libvips repeats an error for each strip or tile. */
const causeOf = (error: unknown): string =>
  [...new Set((error as Error).message.trim().split('\n'))].slice(0, 2).join('; ')

export async function reading<T>(page: Pick<Page, 'file' | 'layout'>, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (error) {
    if (error instanceof ReportedFailure || error instanceof NightshiftError) throw error
    const { layout } = page
    const { name } = page.file
    const cause = causeOf(error)
    if (layout !== undefined)
      throw new ReportedFailure(
        `${name}, a ${layout.description}, cannot be read: ${cause}`,
        `unless it is damaged, ${layout.conversion(name)}`
      )
    throw new ReportedFailure(
      `${name} cannot be read as an image: ${cause}`,
      /\.hei[cf]$/i.test(name)
        ? 'HEIC needs a decoder that sharp lacks: convert it first, such as with "heif-convert FILE FILE.png"'
        : 'open it in a viewer; leave it out of the input, or convert it to PNG or TIFF'
    )
  }
}
