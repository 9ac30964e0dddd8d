import { Buffer } from '#buffer'
import { exit, readInput, writeToHost } from '#runner-host'
import {
  type DoneReport,
  FILE_HEADER,
  FRAME,
  FRAME_HEADER,
  FRAME_MAX,
  INLINE_FILE,
  type TaskHeader
} from './messages.ts'

const BATCH_BYTES = 64 * 1024

/** The runner's side of the IPC pipes. I/O is blocking: a runner is sequential, and a full pipe gives backpressure. */
export class Channel {
  readonly #input = Buffer.allocUnsafeSlow(BATCH_BYTES)
  #start = 0
  #end = 0
  readonly #batch = Buffer.allocUnsafeSlow(BATCH_BYTES)
  #batched = 0

  /** Waits for the next task; undefined when the node is gone. */
  nextTask(): TaskHeader | undefined {
    const length = this.#read(4)
    if (length === undefined) return undefined
    const header = this.#read(length.readUInt32LE(0))
    return header === undefined ? undefined : (JSON.parse(header.toString('utf8')) as TaskHeader)
  }

  /** Reads `size` bytes of a file. Ends the process when the node is gone. */
  fileBytes(size: number): Uint8Array {
    return this.#read(size) ?? exit()
  }

  /** Sends a frame, which is buffered unless `flush` is set. */
  send(kind: number, payload: Uint8Array, flush: boolean): void {
    this.#put(header(kind, payload.byteLength))
    this.#put(payload)
    if (flush) this.flush()
  }

  /** Sends a result file, in several frames when it is large. */
  sendFile(path: string, bytes: Uint8Array): void {
    const name = Buffer.from(path)
    const inline = bytes.byteLength <= INLINE_FILE
    const head = Buffer.alloc(FILE_HEADER)
    head.writeUIntLE(bytes.byteLength, 0, 6)
    head.writeUInt16LE(name.length, 6)
    this.#put(header(FRAME.file, FILE_HEADER + name.length + (inline ? bytes.byteLength : 0)))
    this.#put(head)
    this.#put(name)
    if (inline) this.#put(bytes)
    else
      for (let at = 0; at < bytes.byteLength; at += FRAME_MAX)
        this.send(FRAME.data, bytes.subarray(at, at + FRAME_MAX), false)
  }

  sendDone(report: DoneReport): void {
    this.send(FRAME.done, Buffer.from(JSON.stringify(report)), true)
  }

  flush(): void {
    const end = this.#batched
    this.#batched = 0
    writeToHost(this.#batch.subarray(0, end))
  }

  #put(bytes: Uint8Array): void {
    if (this.#batched + bytes.byteLength > BATCH_BYTES) this.flush()
    if (bytes.byteLength > BATCH_BYTES) return writeToHost(bytes)
    this.#batch.set(bytes, this.#batched)
    this.#batched += bytes.byteLength
  }

  #read(size: number): Buffer | undefined {
    const out = Buffer.allocUnsafeSlow(size)
    let at = 0
    while (at < size) {
      if (this.#start === this.#end) {
        const direct = size - at >= BATCH_BYTES
        const got = direct ? readInput(out, at) : readInput(this.#input, 0)
        if (got === 0) return undefined
        if (direct) {
          at += got
          continue
        }
        this.#start = 0
        this.#end = got
      }
      const step = Math.min(size - at, this.#end - this.#start)
      this.#input.copy(out, at, this.#start, this.#start + step)
      this.#start += step
      at += step
    }
    return out
  }
}

function header(kind: number, length: number): Buffer {
  const bytes = Buffer.allocUnsafe(FRAME_HEADER)
  bytes.writeUInt32LE(length, 0)
  bytes[4] = kind
  return bytes
}
