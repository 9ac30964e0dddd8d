import { expect, type Region, Unsupported } from '../region.ts'
import { exifOutline, jpegOutline, type Part, pngOutline, tiffOutline } from './images.ts'

/** A media format. Decoders skip what they do not know, so each format has an outline that accounts for the rest. */
export interface Container {
  readonly magic: RegExp
  /** naming it keeps ffmpeg from following playlists */
  readonly demuxer: string
  readonly isImage?: true
  /**
   * Describes the parts of a file, leaving out times and coded samples. Equal files have equal outlines.
   * @param packetBytes the total size of the packets that the demuxer found
   */
  readonly outline: (file: Region, packetBytes: number) => Iterable<Part>
}

function* riffOutline(file: Region): Generator<Part> {
  expect(8 + file.read(4, 4).readUInt32LE() === file.size, 'bytes follow its last chunk')
  for (let at = 12; at < file.size;) {
    const type = file.text(at, 4)
    const chunk = file.slice(at + 8, file.read(at + 4, 4).readUInt32LE())
    at += 8 + chunk.size + (chunk.size % 2)
    if (type === 'ANIM') throw new Unsupported()
    // these have a fixed size, but hold times, levels or the sizes of frames
    const varies = ['data', 'PEAK', 'idx1'].includes(type) || chunk.text(0, 4) === 'hdrl'
    const isCoded = ['VP8 ', 'VP8L', 'ALPH'].includes(type) || chunk.text(0, 4) === 'movi'
    if (type === 'EXIF') yield* exifOutline(chunk)
    else yield `${type} ${isCoded ? '' : varies ? chunk.size : chunk.digest()}`
  }
}

const MP4_PARENTS = ['moov', 'trak', 'mdia', 'minf', 'stbl', 'moof', 'traf']
/** Indexes of samples. An encoder's choice of frame types changes their size, and can make some unnecessary. */
const MP4_INDEXES = ['stts', 'stss', 'ctts', 'stsc', 'stsz', 'stco', 'co64', 'sdtp', 'trun', 'tfhd', 'sidx', 'mfra']
/** Boxes with times, offsets or bit rates. ffprobe reports what else they mean. */
const MP4_HEADERS = ['mvhd', 'tkhd', 'mdhd', 'edts', 'stsd', 'tfdt']

function* mp4Outline(file: Region, packetBytes: number): Generator<string> {
  let mediaBytes = 0
  for (let at = 0; at < file.size;) {
    const head = file.read(at, 16)
    const type = head.toString('latin1', 4, 8)
    const [headBytes, size] =
      head.readUInt32BE() === 1 ? [16, Number(head.readBigUInt64BE(8))] : [8, head.readUInt32BE()]
    const body = file.slice(at + headBytes, size === 0 ? undefined : size - headBytes)
    at += headBytes + (MP4_PARENTS.includes(type) ? 0 : body.size)
    if (type === 'mdat') mediaBytes += body.size
    else if (MP4_PARENTS.includes(type)) yield type
    else if (!MP4_INDEXES.includes(type)) yield `${type} ${MP4_HEADERS.includes(type) ? body.size : body.digest()}`
  }
  yield `${mediaBytes - packetBytes} bytes outside its packets`
}

const MATROSKA = { segment: '18538067', cluster: '1f43b675', cues: '1c53bb6b', seekHead: '114d9b74', padding: 'ec' }

function* matroskaOutline(file: Region): Generator<string> {
  const lengthOf = (firstByte: number): number => Math.clz32(firstByte) - 23
  for (let at = 0; at < file.size;) {
    const head = file.read(at, 18)
    const idBytes = lengthOf(head.readUInt8(0))
    const sizeBytes = lengthOf(head.readUInt8(idBytes))
    const id = head.toString('hex', 0, idBytes)
    at += idBytes + sizeBytes
    if (id === MATROSKA.segment) continue
    const size = BigInt.asUintN(7 * sizeBytes, BigInt(`0x${head.toString('hex', idBytes, idBytes + sizeBytes)}`))
    const body = file.slice(at, Number(size))
    at += body.size
    if (id === MATROSKA.padding) expect(body.isZero(), 'its padding holds data')
    else if (id === MATROSKA.cues || id === MATROSKA.seekHead) yield `element ${id}`
    // the other elements hold random ids; ffprobe reports what they mean
    else if (id !== MATROSKA.cluster) yield `element ${id} ${body.size}`
  }
}

function oggOutline(file: Region): readonly string[] {
  for (let at = 0; at < file.size;) {
    expect(file.text(at, 4) === 'OggS', 'it has bytes between its pages')
    const sizes = file.read(at + 27, file.read(at + 26, 1).readUInt8())
    at += file.slice(at, 27 + sizes.length + sizes.reduce((sum, size) => sum + size, 0)).size
  }
  return []
}

/** For formats that are a header followed by packets. */
function packetOutline(file: Region, packetBytes: number): readonly string[] {
  return [`${file.size - packetBytes} bytes outside its packets`]
}

const FLAC_CRC = Uint16Array.from({ length: 256 }, (_, byte) => {
  let crc = byte << 8
  for (let bit = 0; bit < 8; bit++) crc = (crc << 1) ^ ((crc & 0x8000) === 0 ? 0 : 0x8005)
  return crc
})

/** The demuxer counts trailing bytes as part of the last frame. Each frame ends in its CRC, so that of all is 0. */
function flacOutline(file: Region, packetBytes: number): readonly string[] {
  let crc = 0
  for (const block of file.slice(file.size - packetBytes).blocks())
    for (const byte of block) crc = ((crc << 8) & 0xffff) ^ (FLAC_CRC[(crc >> 8) ^ byte] as number)
  expect(crc === 0, 'it has bytes outside its frames')
  return packetOutline(file, packetBytes)
}

const CONTAINERS: readonly Container[] = [
  { magic: /^\x89PNG\r\n\x1a\n/, demuxer: 'png_pipe', isImage: true, outline: pngOutline },
  { magic: /^\xff\xd8\xff/, demuxer: 'jpeg_pipe', isImage: true, outline: jpegOutline },
  { magic: /^(II\*\0|MM\0\*)/, demuxer: 'tiff_pipe', isImage: true, outline: tiffOutline },
  { magic: /^RIFF.{4}WEBP/s, demuxer: 'webp_pipe', isImage: true, outline: riffOutline },
  { magic: /^RIFF.{4}WAVE/s, demuxer: 'wav', outline: riffOutline },
  { magic: /^RIFF.{4}AVI /s, demuxer: 'avi', outline: riffOutline },
  // AVIF and HEIF images share the container, but ffmpeg reads only a part of them
  { magic: /^.{4}ftyp(?!avi|hei|mif)/s, demuxer: 'mov', outline: mp4Outline },
  { magic: /^\x1aE\xdf\xa3/, demuxer: 'matroska', outline: matroskaOutline },
  { magic: /^OggS/, demuxer: 'ogg', outline: oggOutline },
  { magic: /^fLaC/, demuxer: 'flac', outline: flacOutline },
  { magic: /^ID3[\x02-\x04]\0/, demuxer: 'mp3', outline: packetOutline }
]

/** @param head the first bytes of a file, as Latin-1 */
export function containerOf(head: string): Container | undefined {
  return CONTAINERS.find(({ magic }) => magic.test(head))
}
