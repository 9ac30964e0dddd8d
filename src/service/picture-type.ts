import { crc32 } from 'node:zlib'

const PNG_SIGNATURE_BYTES = 8
/** A chunk's length, type and checksum. */
const PNG_CHUNK_OVERHEAD = 12

function isWholePng(png: Buffer): boolean {
  for (let at = PNG_SIGNATURE_BYTES; at + PNG_CHUNK_OVERHEAD <= png.length;) {
    const end = at + PNG_CHUNK_OVERHEAD + png.readUInt32BE(at)
    if (end > png.length || crc32(png.subarray(at + 4, end - 4)) !== png.readUInt32BE(end - 4)) return false
    if (png.toString('latin1', at + 4, at + 8) === 'IEND') return true
    at = end
  }
  return false
}

/** The end marker must follow the last scan, since a thumbnail has one too. */
function isWholeJpeg(jpeg: Buffer): boolean {
  return jpeg.lastIndexOf(Uint8Array.of(0xff, 0xd9)) > jpeg.lastIndexOf(Uint8Array.of(0xff, 0xda))
}

const FORMATS = [
  { type: 'image/png', start: /^89504e47/, isWhole: isWholePng },
  { type: 'image/jpeg', start: /^ffd8ff/, isWhole: isWholeJpeg },
  {
    type: 'image/webp',
    start: /^52494646.{8}57454250/,
    isWhole: (webp: Buffer) => webp.readUInt32LE(4) + 8 <= webp.length
  }
] as const

/** The media type of a PNG, JPEG or WebP. Undefined for other content, and for a picture that is cut off or damaged. */
export function pictureTypeOf(content: Buffer): string | undefined {
  const start = content.toString('hex', 0, 12)
  return FORMATS.find(format => format.start.test(start) && format.isWhole(content))?.type
}
