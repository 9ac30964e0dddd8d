import { Buffer } from '#buffer'
import { createSha256 } from '#crypto'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { ByteQueue, collectBytes } from '../../util/byte-queue.ts'

// A checkpoint is one stream: a header, each entry followed by its content, and an end marker. Each of these is a JSON
// record behind its length. Unlike a result it keeps symlinks, empty directories, modes and modification times, by
// which programs find their latest state. Names are Latin-1 strings of their bytes, since they need not be UTF-8.

export interface CheckpointEntry {
  readonly kind: 'directory' | 'file' | 'symlink'
  readonly path: string
  readonly mode: number
  readonly mtimeMs: number
  readonly size: number
  readonly target?: string
}

type ArchiveRecord = CheckpointEntry | { readonly kind: 'header'; readonly identity: string } | { readonly kind: 'end' }

export interface PackOptions {
  /** names the task and its code; only the same identity can unpack the checkpoint */
  readonly identity: string
  readonly maxBytes: number
}

export interface Expected extends Pick<PackOptions, 'identity'> {
  /** of the whole stream */
  readonly sha256: string
}

const LENGTH_BYTES = 4
const MAX_RECORD_BYTES = 64 * 1024

export function encodeRecord(record: ArchiveRecord): Buffer {
  const text = Buffer.from(JSON.stringify(record))
  const length = Buffer.alloc(LENGTH_BYTES)
  length.writeUInt32LE(text.length)
  return Buffer.concat([length, text])
}

/** Wraps state that has an encoding of its own, as a checkpoint of one file. */
export async function* packOpaque(state: Uint8Array, identity: string): AsyncIterable<Uint8Array> {
  const entry: CheckpointEntry = { kind: 'file', path: 'state', mode: 0, mtimeMs: 0, size: state.length }
  yield* [encodeRecord({ kind: 'header', identity }), encodeRecord(entry), state, encodeRecord({ kind: 'end' })]
}

/** The inverse of `packOpaque`. Throws like `unpackCheckpoint`. */
export async function unpackOpaque(
  data: AsyncIterable<Uint8Array>,
  expected: Expected & Pick<PackOptions, 'maxBytes'>
): Promise<Uint8Array> {
  return await readChecked(data, expected, async reader => {
    const entry = await reader.record()
    if (entry.kind !== 'file') throw unusable('an entry is invalid')
    return await collectBytes(reader.content(entry.size), expected.maxBytes, () => unusable('it is too large'))
  })
}

export async function readChecked<T>(
  data: AsyncIterable<Uint8Array>,
  { identity, sha256 }: Expected,
  readEntries: (reader: ArchiveReader) => Promise<T>
): Promise<T> {
  const reader = new ArchiveReader(data)
  try {
    const header = await reader.record()
    if (header.kind !== 'header') throw unusable('it has no header')
    if (header.identity !== identity) throw unusable('it is from another version of the app or another input')
    const read = await readEntries(reader)
    if ((await reader.digest()) !== sha256) throw unusable('its content is damaged')
    return read
  } finally {
    await reader.close()
  }
}

export function unusable(why: string): NightshiftError {
  return new NightshiftError('NS_E_BLOB_CORRUPT', why)
}

/** Splits a stream into records and content, and hashes it. */
export class ArchiveReader {
  readonly #pieces: AsyncIterator<Uint8Array>
  readonly #queue = new ByteQueue()
  readonly #hash = createSha256()

  constructor(data: AsyncIterable<Uint8Array>) {
    this.#pieces = data[Symbol.asyncIterator]()
  }

  async record(): Promise<ArchiveRecord> {
    const length = (await this.#take(LENGTH_BYTES)).readUInt32LE()
    if (length > MAX_RECORD_BYTES) throw unusable('an entry is invalid')
    const text = (await this.#take(length)).toString()
    try {
      return { ...(JSON.parse(text) as ArchiveRecord) }
    } catch (error) {
      throw unusable(`an entry is invalid: ${errorMessage(error)}`)
    }
  }

  async *content(size: number): AsyncGenerator<Uint8Array> {
    for (let left = size; left > 0;) {
      await this.#require(1)
      const piece = this.#queue.takeSome(left)
      left -= piece.length
      yield piece
    }
  }

  /** Reads to the end, and returns the hash of the whole stream. */
  async digest(): Promise<string> {
    while (await this.#readMore()) this.#queue.takeAll()
    return this.#hash.digest('hex')
  }

  async close(): Promise<void> {
    await this.#pieces.return?.()
  }

  async #take(length: number): Promise<Buffer> {
    await this.#require(length)
    return Buffer.from(this.#queue.take(length))
  }

  async #require(length: number): Promise<void> {
    while (this.#queue.length < length) if (!(await this.#readMore())) throw unusable('it is cut short')
  }

  async #readMore(): Promise<boolean> {
    const next = await this.#pieces.next()
    if (next.done === true) return false
    this.#hash.update(next.value)
    this.#queue.append(next.value)
    return true
  }
}
