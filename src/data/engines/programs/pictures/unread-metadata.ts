import { type ReadAt, withRandomAccess } from '../../../../fs/read-at.ts'

/** Names the PNG chunks and JPEG segments that sharp neither applies nor reports. */
export function unreadMetadata(path: string, format: string): readonly string[] {
  const list = { png: pngChunks, jpeg: jpegSegments }[format]
  return list === undefined ? [] : withRandomAccess(path, read => [...new Set(list(read))])
}

/** Decoded, named by another warning, or a mere hint. */
const HANDLED_CHUNKS = /^([A-Z]...|tRNS|iCCP|sRGB|pHYs|eXIf|acTL|fcTL|fdAT|bKGD|tIME|hIST|sPLT|sBIT|iDOT)$/
/** How these chunks begin for sRGB, which viewers assume without them. */
const SRGB = /^(gAMA0000b18|cHRM00007a2.0000808.0000f(a0|9f)|cICP010d)/

function* pngChunks(read: ReadAt): Iterable<string> {
  for (let at = 8, head = read(at, 20); head.length >= 8; head = read((at += 12 + head.readUInt32BE()), 20)) {
    const type = head.toString('latin1', 4, 8)
    if (type === 'IEND') return
    if (!HANDLED_CHUNKS.test(type) && !SRGB.test(type + head.toString('hex', 8))) yield `PNG chunk ${type}`
  }
}

const [START_OF_SCAN, APP0, COMMENT] = [0xda, 0xe0, 0xfe]
const HANDLED_SEGMENTS = /^(JFIF|JFXX|Exif|ICC_PROFILE|Adobe|Photoshop|http)$/

function* jpegSegments(read: ReadAt): Iterable<string> {
  for (let at = 2, head = read(at, 20); head.length >= 4; head = read((at += 2 + head.readUInt16BE(2)), 20)) {
    const marker = head.readUInt8(1)
    if (head[0] !== 0xff || marker === START_OF_SCAN) return
    const owner = /^\w*/.exec(head.toString('latin1', 4))?.[0] ?? ''
    if (marker === COMMENT) yield 'JPEG comment'
    else if ((marker & 0xf0) === APP0 && !HANDLED_SEGMENTS.test(owner))
      yield `JPEG segment ${owner || `APP${marker - APP0}`}`
  }
}
