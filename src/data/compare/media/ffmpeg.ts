import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { type Both, both, Mismatch, MissingTool } from '../pair.ts'
import { expect } from '../region.ts'
import type { StreamDifference } from './worst-region.ts'

/** Streams a tool's output. Any error message counts as a failure, since decoders conceal damage and carry on. */
export async function* outputOf(tool: 'ffmpeg' | 'ffprobe', args: readonly string[]): AsyncGenerator<Buffer> {
  const child = spawn(tool, ['-v', 'error', '-threads', '1', ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  let hasComplained = false
  child.stderr.on('data', () => (hasComplained = true))
  const ended = new Promise<NodeJS.ErrnoException | number | null>(resolve => {
    child.once('error', resolve)
    child.once('close', resolve)
  })
  try {
    yield* child.stdout as AsyncIterable<Buffer>
    const end = await ended
    if (end instanceof Error) throw end.code === 'ENOENT' ? new MissingTool('ffmpeg') : end
    if (end === null) throw new Error(`${tool} was killed`)
    expect(end === 0 && !hasComplained, 'it cannot be decoded')
  } finally {
    child.kill('SIGKILL')
  }
}

/** A stream's properties, in ffprobe's spelling. */
export type StreamFacts = Readonly<Record<string, string | undefined>>

export interface MediaFacts {
  readonly streams: readonly StreamFacts[]
  /** everything that must be identical: codecs, dimensions, tags, timestamps, subtitles */
  readonly properties: readonly string[]
  readonly packetBytes: number
}

/** What differs between honest encodings. Lengths are compared by timestamps and by decoding. */
const VOLATILE = /(\.(filename|size|(max_)?bit_rate|has_b_frames|refs|duration(_ts)?)|\.tags\.creation_time)$/i
const MAX_PROPERTIES = 10_000

export async function probeStreams(input: readonly string[]): Promise<MediaFacts> {
  const entries = ['-show_entries', 'packet=codec_type,stream_index,pts,size,data_hash', '-show_data_hash', 'SHA256']
  const args = [...input, ...entries, '-show_streams', '-show_format', '-show_chapters', '-of', 'flat']
  const streams: Record<string, string>[] = []
  const properties: string[] = []
  const packet: Record<string, string> = {}
  // a sum does not depend on the order of frames, which is the encoder's choice
  let [packetBytes, packets, timeline] = [0, 0, 0n]
  for await (const line of createInterface({ input: Readable.from(outputOf('ffprobe', args)) })) {
    const [, path = '', value = ''] = /^([^=]*)="?(.*?)"?$/s.exec(line) ?? []
    const [section, , index, key = ''] = path.split('.')
    if (section === 'packets') {
      packet[key] = value
      if (key !== 'data_hash') continue
      const content = isDecoded(packet) ? '' : value
      const hash = createHash('sha256').update([packet['stream_index'], packet['pts'], content].join())
      packetBytes += Number(packet['size'])
      // audio encoders choose the length of their packets
      if (packet['codec_type'] === 'audio') continue
      timeline += BigInt(`0x${hash.digest('hex')}`)
      packets++
      continue
    }
    const stream = section === 'streams' ? (streams[Number(index)] ??= {}) : {}
    stream[key] = value
    if (!VOLATILE.test(path) && !(key.startsWith('extradata') && isDecoded(stream))) properties.push(line)
    expect(properties.length < MAX_PROPERTIES, 'it has too many streams or tags')
  }
  properties.push(`${packets} frames`, `timestamps and subtitles ${timeline.toString(16)}`)
  return { streams, properties, packetBytes }
}

export function isDecoded({ codec_type: type }: StreamFacts): boolean {
  return type === 'video' || type === 'audio'
}

export interface Decoding {
  /** ffmpeg's output options */
  readonly args: readonly string[]
  readonly compare: (readers: Both<BlockReader>) => Promise<StreamDifference>
}

export async function readBoth([a, b]: Both<BlockReader>, size: number, place: string): Promise<Both<Uint8Array>> {
  const blocks = await Promise.all([a.read(size), b.read(size)])
  if (blocks[0].length === blocks[1].length) return blocks
  const shorter = Math.min(blocks[0].length, blocks[1].length)
  throw new Mismatch(place, ...both(blocks, ({ length }) => (length === shorter ? 'the end' : 'more')))
}

/** Cuts a stream into blocks of any size, in one reused buffer. */
export class BlockReader {
  readonly #source: AsyncGenerator<Uint8Array>
  #rest: Buffer = Buffer.alloc(0)
  #block = new Uint8Array()

  constructor(source: AsyncGenerator<Uint8Array>) {
    this.#source = source
  }

  /** Returns fewer bytes at the end of the stream. The block starts at the beginning of its `ArrayBuffer`. */
  async read(size: number): Promise<Uint8Array<ArrayBuffer>> {
    if (this.#block.length < size) this.#block = new Uint8Array(size)
    let filled = 0
    while (filled < size) {
      if (this.#rest.length === 0) {
        const next = await this.#source.next()
        if (next.done === true) break
        this.#rest = Buffer.from(next.value.buffer, next.value.byteOffset, next.value.length)
      }
      const copied = this.#rest.copy(this.#block, filled, 0, size - filled)
      this.#rest = this.#rest.subarray(copied)
      filled += copied
    }
    return this.#block.subarray(0, filled)
  }

  async close(): Promise<void> {
    await this.#source.return(undefined)
  }
}
