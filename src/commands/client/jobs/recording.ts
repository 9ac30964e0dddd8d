// The output of a job without a terminal: one file of frames, which any number of readers follow. A frame is a kind
// (one byte), the number of a command or 0 (four bytes), a length (four bytes) and that many bytes.
import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeFileSync } from 'node:fs'
import { orUndefined } from '../../../util/fallible.ts'

/** `progress` has JSON. `delivered` is empty, and follows the last output of a command. */
const KINDS = ['stdout', 'stderr', 'progress', 'delivered'] as const
const HEADER_BYTES = 9

export type FrameKind = (typeof KINDS)[number]

export interface Frame {
  readonly kind: FrameKind
  readonly seq: number
  readonly size: number
  readonly read: () => Buffer
}

/** Reads the complete frames of a recording, and later those that were added. */
export class RecordingReader {
  /** the end of the last frame that was read */
  position = 0
  readonly #path: string

  constructor(path: string) {
    this.#path = path
  }

  /** A frame can be read until the next one is asked for. */
  *frames(): Generator<Frame> {
    const fd = orUndefined(() => openSync(this.#path, 'r'))
    if (fd === undefined) return
    try {
      const end = fstatSync(fd).size
      while (this.position + HEADER_BYTES <= end) {
        const header = readAt(fd, this.position, HEADER_BYTES)
        // Kinds are stored from 1, because a power loss can leave zeros at the end of a file.
        const kind = KINDS[header.readUInt8(0) - 1]
        const start = this.position + HEADER_BYTES
        const size = header.readUInt32BE(5)
        if (kind === undefined || start + size > end) return
        this.position = start + size
        yield { kind, seq: header.readUInt32BE(1), size, read: () => readAt(fd, start, size) }
      }
    } finally {
      closeSync(fd)
    }
  }
}

function readAt(fd: number, position: number, size: number): Buffer {
  const bytes = Buffer.alloc(size)
  readSync(fd, bytes, 0, size, position)
  return bytes
}

/** Appends to a recording. The output of a command is in it once, however often its writer is killed. */
export class RecordingWriter {
  /** the commands whose output an earlier writer has recorded in full */
  readonly delivered = new Set<number>()
  /** bytes of a command's stream that an earlier writer has recorded */
  readonly #recorded = new Map<string, number>()
  readonly #fd: number
  #size: number

  constructor(path: string) {
    const reader = new RecordingReader(path)
    for (const { kind, seq, size } of reader.frames()) {
      if (seq === 0) continue
      if (kind === 'delivered') {
        this.delivered.add(seq)
        this.#recorded.delete(`stdout ${seq}`)
        this.#recorded.delete(`stderr ${seq}`)
      } else this.#recorded.set(`${kind} ${seq}`, (this.#recorded.get(`${kind} ${seq}`) ?? 0) + size)
    }
    this.#fd = openSync(path, 'a', 0o600)
    this.#size = reader.position
    ftruncateSync(this.#fd, this.#size)
  }

  /** @param seq the command whose final output this is */
  write(kind: FrameKind, given: Uint8Array, seq = 0): void {
    if (this.delivered.has(seq)) return
    const known = this.#recorded.get(`${kind} ${seq}`) ?? 0
    if (known > 0) this.#recorded.set(`${kind} ${seq}`, Math.max(0, known - given.length))
    const data = given.subarray(known)
    const header = Buffer.alloc(HEADER_BYTES)
    header.writeUInt8(KINDS.indexOf(kind) + 1, 0)
    header.writeUInt32BE(seq, 1)
    header.writeUInt32BE(data.length, 5)
    try {
      writeFileSync(this.#fd, Buffer.concat([header, data]))
      this.#size += HEADER_BYTES + data.length
    } catch (error) {
      // On a full disk, later frames must not follow a partial one.
      ftruncateSync(this.#fd, this.#size)
      throw error
    }
  }
}
