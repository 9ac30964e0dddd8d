import { extname, join } from 'node:path'
import sharp, { type Metadata, type Sharp } from 'sharp'
import type { Group } from '../joining.ts'
import { ReportedFailure, warn } from '../program.ts'
import type { Page } from './page.ts'
import { extraChannels, fitsPng, formatName, type PixelFormat, sampleBits } from './pixels.ts'
import { isDescriptive, tagList } from './tags.ts'
import { type TiffPage, writeTiff } from './tiff.ts'
import { unreadMetadata } from './unread-metadata.ts'

interface Encoder {
  readonly holds: (format: PixelFormat) => boolean
  readonly encode: (image: Sharp, timing: Pick<Metadata, 'delay' | 'loop'>) => Sharp
  readonly isAnimated?: true
  readonly isLossy?: true
}

const is8Bit = (format: PixelFormat): boolean => fitsPng(format) && format.depth === 'uchar'
const JPEG: Encoder = {
  holds: format => format.depth === 'uchar' && extraChannels(format) === 0,
  encode: image => image.jpeg({ quality: 95, chromaSubsampling: '4:4:4' }),
  isLossy: true
}
const ENCODERS: Readonly<Record<string, Encoder>> = {
  '.png': { holds: fitsPng, encode: image => image.png() },
  '.jpg': JPEG,
  '.jpeg': JPEG,
  '.avif': { holds: is8Bit, encode: image => image.avif({ quality: 90 }), isLossy: true },
  '.webp': {
    holds: is8Bit,
    encode: (image, timing) => image.webp({ lossless: true, exact: true, ...timing }),
    isAnimated: true
  },
  '.gif': {
    holds: is8Bit,
    encode: (image, timing) => image.gif({ keepDuplicateFrames: true, ...timing }),
    isAnimated: true,
    isLossy: true
  }
}

const AS_TIFF = 'an "output" that ends in .tif keeps everything'
const encoderOf = (path: string): Encoder | undefined => ENCODERS[extname(path).toLowerCase()]

/** Writes in the tiles' format if it can represent the image, else as an animation or a TIFF. */
export async function writeMosaicImage(group: Group, pages: readonly TiffPage[], source: Page): Promise<void> {
  const { metadata } = source
  const isAnimation = pages.length > 1 && metadata.delay !== undefined
  const holdsAll = (encoder: Encoder | undefined): boolean =>
    (pages.length === 1 || (isAnimation && encoder?.isAnimated === true)) &&
    pages.every(({ format }) => encoder?.holds(format))
  const tile = group.pieces[0].path
  const fallback = isAnimation && holdsAll(ENCODERS['.webp']) ? `.${metadata.format}` : '.tif'
  const { name, path } = group.output(encoderOf(tile) === undefined || holdsAll(encoderOf(tile)) ? undefined : fallback)
  if (metadata.exif !== undefined) warn('EXIF data, such as camera, date and place, is not copied to a mosaic')
  const isTiff = /\.tiff?$/i.test(name)
  const xmp = isTiff && metadata.format === 'tiff' ? undefined : metadata.xmp
  for (const [kind, data] of Object.entries({ IPTC: metadata.iptc, XMP: xmp }))
    if (data !== undefined) warn(`${kind} metadata is not copied to a mosaic`)
  const unread = unreadMetadata(source.file.path, metadata.format)
  if (unread.length > 0) warn(`metadata that is not copied to a mosaic: ${unread.join(', ')}`)
  if (isTiff) return await writeTiff(path, pages)

  const encoder = encoderOf(name)
  if (encoder === undefined)
    throw new ReportedFailure(
      `${name} has an unknown format`,
      `name an "output" that ends in ${Object.keys(ENCODERS).join(', ')} or .tif`
    )
  if (pages.length > 1 && encoder.isAnimated !== true)
    throw new ReportedFailure(`${name} cannot hold ${pages.length} pages`, AS_TIFF)
  const format = pages[0]?.format ?? source.format
  if (!encoder.holds(format)) {
    if (!fitsPng(format) && format.model !== 'cmyk')
      throw new ReportedFailure(`${name} cannot hold ${formatName(format)}`, AS_TIFF)
    warn(`${name} cannot hold ${formatName(format)}, and is reduced to 8-bit RGB; ${AS_TIFF}`)
  }
  if (encoder.isLossy === true) warn(`${extname(name)} is a lossy format; ${AS_TIFF}`)
  const lost = pages.flatMap(({ tags }) => [...(tags?.keys() ?? [])].filter(isDescriptive))
  if (lost.length > 0) warn(`${name} cannot hold the TIFF tags ${tagList(lost)}; ${AS_TIFF}`)

  // libvips streams from a file, so the image may be larger than memory
  const whole = join(group.scratch, 'whole.tif')
  const untagged = pages.map(({ tags: _, ...page }) => page)
  await writeTiff(whole, untagged, { compress: false })
  const image = sharp(whole, { limitInputPixels: false, pages: pages.length })
  if (encoder.holds(format)) image.pipelineColourspace(spaceOf(format)).toColourspace(spaceOf(format)).keepIccProfile()
  // JPEG states its resolution only if there is EXIF
  if (encoder === JPEG) image.keepExif()
  await encoder
    .encode(image, isAnimation ? { delay: metadata.delay, loop: metadata.loop } : {})
    .toFile(path)
    .catch((error: Error) => {
      throw new ReportedFailure(`${name} cannot be written: ${error.message}`, AS_TIFF)
    })
}

function spaceOf(format: PixelFormat): string {
  return sampleBits(format) === 16 ? `${format.model}16` : { grey: 'b-w', rgb: 'srgb', cmyk: 'cmyk' }[format.model]
}
