import { TAG, type Tags } from './tiff.ts'

// Which tags of a source TIFF are still true of its mosaic.

/** Document and page name, make, model, page number, date, artist, copyright. */
const CREDITS = [TAG.subfileType, 269, 271, 272, 285, 297, 306, 315, 33_432]
const RESOLUTION = [TAG.xResolution, TAG.yResolution, TAG.resolutionUnit]
const GEOTIFF = [33_550, 33_922, 34_264, 34_735, 34_736, 34_737]
/** The description (ImageJ, OME), XMP, GDAL's metadata and its no-data value. */
const CONTENT = [270, 700, 42_112, 42_113]

export const CARRIED_TAGS = [...CREDITS, ...RESOLUTION, ...GEOTIFF, ...CONTENT, TAG.extraSamples]

/** Whether losing this tag deserves a warning. */
export const isDescriptive = (tag: number): boolean => GEOTIFF.includes(tag) || CONTENT.includes(tag)

export function validTags(tags: Tags, kept: { readonly geometry: boolean; readonly format: boolean }): Tags {
  const valid: number[] = [...CREDITS]
  if (kept.geometry) valid.push(...RESOLUTION, ...GEOTIFF, ...(kept.format ? CONTENT : []))
  // a further band, such as infrared, must not become alpha
  if (kept.format && tags.get(TAG.extraSamples)?.bytes.every(byte => byte === 0) === true) valid.push(TAG.extraSamples)
  return new Map([...tags].filter(([tag]) => valid.includes(tag)))
}
