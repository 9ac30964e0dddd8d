import type { ContentRef } from '../../../model/command.ts'
import { LIMITS } from '../../../model/limits.ts'
import { OutputCapture, type ResultContent } from '../result-content.ts'

// A frame is a letter, a 64-bit length and a payload. README.md describes the exchange.

const HEADER_BYTES = 9
const CONTROL_TYPES = ['S', 'V', 'P', 'E']

export function frameHeader(type: 'T' | 'V', size: number): Buffer {
  const header = Buffer.alloc(HEADER_BYTES, type)
  header.writeBigUInt64BE(BigInt(size), 1)
  return header
}

/** The reply frames of one request. They may be larger than memory. */
export class Replies {
  count = 0
  readonly #capture: OutputCapture
  #pieces: Buffer[] = []
  #bytes = 0
  #completeBytes = 0

  constructor(content: ResultContent) {
    this.#capture = new OutputCapture(content)
  }

  write(bytes: Buffer, endsFrame: boolean): void {
    this.#pieces.push(bytes)
    this.#bytes += bytes.length
    if (this.#bytes - this.#capture.size > LIMITS.commandInlineBytes) this.#flush()
    if (!endsFrame) return
    this.count++
    this.#completeBytes = this.#bytes
  }

  /** Drops a frame that was cut off. */
  complete(): ContentRef {
    this.#flush()
    this.#bytes = this.#completeBytes
    this.#capture.truncate(this.#bytes)
    return this.#capture.content
  }

  #flush(): void {
    this.#capture.write(Buffer.concat(this.#pieces))
    this.#pieces = []
  }
}

interface FrameListener {
  /** part of a reply frame, including its header */
  readonly onReply: (bytes: Buffer, endsFrame: boolean) => void
  readonly onControl: (type: string, payload: string) => void
}

export class ProcessFrameParser {
  readonly #listener: FrameListener
  #partialHeader: Buffer | undefined
  #type = ''
  #remaining = 0
  #control: Buffer[] = []

  constructor(listener: FrameListener) {
    this.#listener = listener
  }

  /** Throws if the bytes are not frames. */
  push(chunk: Buffer): void {
    const bytes = this.#partialHeader === undefined ? chunk : Buffer.concat([this.#partialHeader, chunk])
    this.#partialHeader = undefined
    for (let at = 0; at < bytes.length;) {
      if (this.#remaining === 0) {
        if (bytes.length - at < HEADER_BYTES) return void (this.#partialHeader = bytes.subarray(at))
        this.#type = String.fromCharCode(bytes.readUInt8(at))
        this.#remaining = HEADER_BYTES + Number(bytes.readBigUInt64BE(at + 1))
        if (this.#type !== 'R' && (!CONTROL_TYPES.includes(this.#type) || this.#remaining > LIMITS.commandRequestBytes))
          throw new Error('the process wrote an invalid frame to descriptor 4')
      }
      const part = bytes.subarray(at, at + this.#remaining)
      at += part.length
      this.#remaining -= part.length
      if (this.#type === 'R') this.#listener.onReply(part, this.#remaining === 0)
      else this.#takeControl(part)
    }
  }

  #takeControl(part: Buffer): void {
    this.#control.push(part)
    if (this.#remaining > 0) return
    const payload = Buffer.concat(this.#control).toString('utf8', HEADER_BYTES)
    this.#control = []
    this.#listener.onControl(this.#type, payload)
  }
}
