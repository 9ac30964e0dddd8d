import { PREMULTIPLIED_ALPHA } from './tiff-layout.ts'
import { TAG, type Tags } from './tiff.ts'

// Which tags of a source TIFF are still true of its mosaic. Every other tag is rewritten or named in a warning.

/** How pixels are stored: sizes, strips, tiles, compression, palette, sample range, YCbCr. The writer sets its own. */
const STORAGE: readonly number[] = [
  ...[255, 256, 257, 258, 259, 262, 263, 266, 273, 274, 277, 278, 279, 280, 281, 284, 288, 289, 292, 293, 317, 320],
  ...[322, 323, 324, 325, 332, 339, 340, 341, 347, 512, 513, 514, 529, 530, 531, 532, TAG.iccProfile]
]
/** Subfile type, page number, software. */
const BOOKKEEPING = [TAG.subfileType, 297, 305]
/** Document name, make, model, page name, date, artist, host, copyright. */
const CREDITS = [269, 271, 272, 285, 306, 315, 316, 33_432]
const RESOLUTION: readonly number[] = [TAG.xResolution, TAG.yResolution, TAG.resolutionUnit]
const GEOTIFF = [33_550, 33_922, 34_264, 34_735, 34_736, 34_737]
/** The description (ImageJ, OME) and XMP. */
const CONTENT = [270, 700]
const KNOWN = [...BOOKKEEPING, ...CREDITS, ...RESOLUTION, ...GEOTIFF, ...CONTENT, TAG.extraSamples]
/** Text, rationals and floats. Integers and bytes of an unknown tag may be file offsets, or depend on byte order. */
const PORTABLE_TYPES = [2, 5, 10, 11, 12]

/** Those that describe the samples of a page, however they are stored. */
export const INTERPRETATION: readonly number[] = [...RESOLUTION, TAG.orientation, TAG.extraSamples, TAG.iccProfile]

export const isLayoutTag = (tag: number): boolean =>
  [STORAGE, INTERPRETATION, [TAG.subImages, TAG.imageDepth]].some(kind => kind.includes(tag))

export const isPortableTag = (tag: number, type: number): boolean =>
  KNOWN.includes(tag) || (PORTABLE_TYPES.includes(type) && !STORAGE.includes(tag))

/** Whether losing this tag deserves a warning. */
export const isDescriptive = (tag: number): boolean =>
  tag !== TAG.extraSamples && ![STORAGE, BOOKKEEPING, RESOLUTION].some(kind => kind.includes(tag))

export function validTags(tags: Tags, kept: { readonly geometry: boolean; readonly format: boolean }): Tags {
  return new Map(
    [...tags].filter(([tag, { bytes }]) => {
      if (BOOKKEEPING.includes(tag) || CREDITS.includes(tag)) return true
      if (RESOLUTION.includes(tag) || GEOTIFF.includes(tag)) return kept.geometry
      // a further band, such as infrared, must not become alpha
      if (tag === TAG.extraSamples) return kept.format && !bytes.includes(PREMULTIPLIED_ALPHA)
      return kept.geometry && kept.format
    })
  )
}

const NAMES: Readonly<Record<number, string>> = {
  ...{ 270: 'description', 306: 'date', 315: 'artist', 330: 'sub-images', 700: 'XMP', 33_432: 'copyright' },
  ...{ 33_723: 'IPTC', 34_377: 'Photoshop', 34_412: 'Zeiss LSM', 34_665: 'EXIF', 34_853: 'GPS', 50_839: 'ImageJ' },
  ...Object.fromEntries(GEOTIFF.map(tag => [tag, 'map coordinates']))
}

export const tagList = (tags: readonly number[]): string =>
  [...new Set(tags)].map(tag => (tag in NAMES ? `${tag} (${NAMES[tag]})` : tag)).join(', ')
