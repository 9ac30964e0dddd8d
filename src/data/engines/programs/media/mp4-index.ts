import { type ReadAt, withRandomAccess } from '../../../../fs/read-at.ts'
import type { Stream } from './ffmpeg.ts'
import type { PacketTiming } from './packets.ts'

// ffmpeg lists packets only by reading the whole file. MP4 and MOV have their times in an index (ISO/IEC 14496-12).

const MAX_INDEX_BYTES = 64 * 1024 ** 2
const MAX_SAMPLES = 5_000_000
const EMPTY = Buffer.alloc(0)

/** Undefined unless the track is plain: complete, not fragmented and not trimmed. ffmpeg must interpret all others. */
export function indexedPackets(path: string, stream: Stream): readonly PacketTiming[] | undefined {
  try {
    const movie = withRandomAccess(path, (read, size) => {
      const all = [...boxes(read, size)]
      const box = all.find(({ type }) => type === 'moov')
      const isUsable = box !== undefined && box.length <= MAX_INDEX_BYTES && all.some(({ type }) => type === 'mdat')
      return isUsable ? read(box.start, box.length) : EMPTY
    })
    return children(movie, 'mvex').length > 0 ? undefined : packetsOf(movie, stream)
  } catch (error) {
    // a missing or truncated box
    if (error instanceof RangeError) return undefined
    throw error
  }
}

function packetsOf(movie: Buffer, stream: Stream): readonly PacketTiming[] | undefined {
  const track = children(movie, 'trak')[stream.index] ?? EMPTY
  const table = (type: string): Buffer => boxAt(track, 'mdia', 'minf', 'stbl', type)
  const timescale = timescaleOf(boxAt(track, 'mdia', 'mdhd'))
  const [sizes, syncs] = [table('stsz'), table('stss')]
  const count = sizes.readUInt32BE(8)
  const start = stream.start_pts
  if (count > MAX_SAMPLES || count !== Number(stream.nb_frames)) return undefined
  if (start === undefined || stream.time_base !== `1/${timescale}`) return undefined
  const keys = new Set<number>()
  for (let i = 0; i < syncs.readUInt32BE(4); i++) keys.add(syncs.readUInt32BE(8 + 4 * i) - 1)
  // some muxers call every frame a key frame, or only the first; ffmpeg's parsers correct that
  if (!keys.has(0) || keys.size === 1 || keys.size === count) return undefined
  const durations = expand(table('stts'), count)
  const delays = table('ctts') === EMPTY ? new Int32Array(count) : expand(table('ctts'), count)
  const first = delays[0] ?? 0
  const tick = 1 / timescale
  const packets: PacketTiming[] = []
  let last = 0
  for (let i = 0, dts = -first; i < count; i++) {
    const duration = durations[i] ?? 0
    const pts = dts + (delays[i] ?? 0)
    if (duration <= 0 || pts < dts || pts < 0 || sizes.readUInt32BE(12 + 4 * i) === 0) return undefined
    packets.push({ pts: (start + pts) * tick, dts: (start + dts) * tick, isKey: keys.has(i), isHidden: false })
    last = Math.max(last, pts)
    dts += duration
  }
  const length = (last + 1) * tick * timescaleOf(boxAt(movie, 'mvhd'))
  return showsAll(boxAt(track, 'edts', 'elst'), first, length) ? packets : undefined
}

/** Whether an edit list plays the track once from its first frame, after an optional delay. */
function showsAll(list: Buffer, first: number, length: number): boolean {
  if (list === EMPTY) return first === 0
  const delays = list.readInt32BE(12) === -1 ? 1 : 0
  if (list[0] !== 0 || list.readUInt32BE(4) !== delays + 1) return false
  const edit = list.subarray(8 + 12 * delays)
  return edit.readUInt32BE(0) >= length && edit.readInt32BE(4) === first && edit.readUInt32BE(8) === 0x1_0000
}

const timescaleOf = (header: Buffer): number => header.readUInt32BE(header[0] === 1 ? 20 : 12)

/** Decodes a run-length table. */
function expand(table: Buffer, count: number): Int32Array {
  const values = new Int32Array(count)
  for (let at = 8, filled = 0; filled < count; at += 8)
    values.fill(table.readInt32BE(at + 4), filled, (filled += table.readUInt32BE(at)))
  return values
}

function* boxes(read: ReadAt, size: number): Iterable<{ type: string; start: number; length: number }> {
  for (let at = 0; at + 8 <= size;) {
    const head = read(at, 16)
    const [length, header] =
      head.readUInt32BE() === 1 ? [Number(head.readBigUInt64BE(8)), 16] : [head.readUInt32BE(), 8]
    if (length < header || at + length > size) throw new RangeError('a box exceeds its parent')
    yield { type: head.toString('latin1', 4, 8), start: at + header, length: length - header }
    at += length
  }
}

function children(parent: Buffer, type: string): readonly Buffer[] {
  const read: ReadAt = (at, length) => parent.subarray(at, at + length)
  return [...boxes(read, parent.length)].filter(box => box.type === type).map(box => read(box.start, box.length))
}

const boxAt = (root: Buffer, ...path: readonly string[]): Buffer =>
  path.reduce((parent, type) => children(parent, type)[0] ?? EMPTY, root)
