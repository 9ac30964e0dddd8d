import { createReadStream } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { withScratch } from '../joining.ts'
import type { ProgramFile } from '../program.ts'
import { batches, ffmpeg, inputs, local } from './ffmpeg.ts'

// Reads timing from packets, without decoding. Durations in headers vary with the container and ffmpeg's version.

/** Times are in seconds. */
export interface Packet {
  /** NaN where the container has none */
  readonly pts: number
  readonly dts: number
  readonly duration: number
  readonly size: number
  readonly checksum: string
  readonly isKey: boolean
  /** decoded but not shown: it lies outside the edit list */
  readonly isHidden: boolean
}

export type PacketTiming = Pick<Packet, 'pts' | 'dts' | 'isKey' | 'isHidden'>

/** One stream of a file. Times are in seconds and cover the packets that are shown. */
export interface Scan {
  /** `codec_id`, `tb`, `dimensions`, `sample_rate` and so on, as the framecrc muxer names them */
  readonly header: Readonly<Record<string, string>>
  /** the start time of the container, which the concat demuxer subtracts */
  readonly fileStart: number
  readonly first: number
  readonly last: number
  readonly end: number
  readonly count: number
  readonly hidden: number
  readonly bytes: number
}

const [KEY, DISCARD] = [1, 4]
/** The engine's limits on memory and threads cover all of them. */
const MAX_PROCESSES = 2

/**
 * @param stream a stream specifier, such as `a:0`
 * @param onPacket receives all packets, file after file, in decoding order
 */
export async function scan<File extends ProgramFile>(
  files: readonly File[],
  stream: string,
  onPacket?: (packet: Packet, file: File) => void,
  options: readonly string[] = []
): Promise<readonly (File & Scan)[]> {
  return await withScratch(async dir => {
    const scans: (File & Scan)[] = []
    for (const round of batches([...batches(files)], Math.min(availableParallelism(), MAX_PROCESSES))) {
      const listings = round.map(async (batch, i) => await list(batch, stream, options, join(dir, `${i}-`)))
      // no process may outlive the directory
      await Promise.allSettled(listings)
      for (const listing of listings)
        for (const { file, path, fileStart } of await listing)
          scans.push({ ...file, fileStart, ...(await read(path, packet => onPacket?.(packet, file))) })
    }
    return scans
  })
}

/** Has one process list the packets of each file, at a path that starts with `prefix`. */
async function list<File extends ProgramFile>(
  files: readonly File[],
  stream: string,
  options: readonly string[],
  prefix: string
): Promise<readonly { file: File; path: string; fileStart: number }[]> {
  const copy = ['-c', 'copy', ...options, '-f', 'framecrc']
  const outputs = files.flatMap((_, i) => ['-map', `${i}:${stream}`, ...copy, local(`${prefix}${i}`)])
  const starts: number[] = []
  try {
    await ffmpeg({ name: files[0]?.name ?? '' }, ['-copyts', ...inputs(files), ...outputs], line => {
      if (line.startsWith('  Duration: ')) starts.push(Number(/start: (-?[\d.]+)/.exec(line)?.[1] ?? 0))
    })
  } catch (error) {
    // find the file to blame
    if (files.length > 1) for (const file of files) await list([file], stream, options, prefix)
    throw error
  }
  return files.map((file, i) => ({ file, path: `${prefix}${i}`, fileStart: starts[i] ?? 0 }))
}

async function read(path: string, onPacket: (packet: Packet) => void): Promise<Omit<Scan, 'fileStart'>> {
  const header: Record<string, string> = {}
  const sum = { first: Infinity, last: -Infinity, end: -Infinity, count: 0, hidden: 0, bytes: 0 }
  let tick: number | undefined
  for await (const lines of lineBatches(path))
    for (const line of lines) {
      if (line.startsWith('#')) {
        const [, name = '', value = ''] = /^#(\w+) 0: *(.*)/.exec(line) ?? []
        header[name] = value
        continue
      }
      tick ??= (header['tb'] ?? '')
        .split('/')
        .map(Number)
        .reduce((a, b) => a / b)
      const packet = parsePacket(line, tick)
      onPacket(packet)
      sum.bytes += packet.size
      sum[packet.isHidden ? 'hidden' : 'count']++
      if (packet.isHidden) continue
      const time = Number.isNaN(packet.pts) ? packet.dts : packet.pts
      sum.first = Math.min(sum.first, time)
      if (time >= sum.last) [sum.last, sum.end] = [time, time + packet.duration]
    }
  return { header, ...sum }
}

/** A promise for each line would cost more than parsing it. */
async function* lineBatches(path: string): AsyncIterable<readonly string[]> {
  let rest = ''
  for await (const text of createReadStream(path, 'latin1')) {
    const lines = (rest + String(text)).split('\n')
    rest = lines.pop() ?? ''
    yield lines
  }
}

function parsePacket(line: string, tick: number): Packet {
  const [, dts, pts, duration, size, checksum = '', more = ''] = line.split(',')
  const flags = more.startsWith(' F=') ? Number(more.slice(3)) : KEY
  return {
    pts: Number.isSafeInteger(Number(pts)) ? Number(pts) * tick : Number.NaN,
    dts: Number(dts) * tick,
    duration: Number(duration) * tick,
    size: Number(size),
    checksum,
    isKey: (flags & KEY) !== 0,
    isHidden: (flags & DISCARD) !== 0
  }
}

/** The first piece whose header differs from that of the first in one of these fields. */
export function differing<T extends Scan>(pieces: readonly T[], fields: readonly string[]): T | undefined {
  return pieces.find(({ header }) => fields.some(field => header[field] !== pieces[0]?.header[field]))
}
