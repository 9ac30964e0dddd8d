import { randomUUID } from 'node:crypto'
import { appendFileSync, createReadStream, createWriteStream, readFileSync, type Stats, truncateSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { withRandomAccess } from '../../fs/read-at.ts'
import type { ContentRef, OutputTail } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import { osPath } from '../../util/os-string.ts'
import { removeEntry } from '../shared/tree.ts'

const LOGGED_END_BYTES = 8 * 1024

const MAX_INLINE_BYTES_PER_RESULT = 256 * 1024
export const NO_CONTENT: ContentRef = { size: 0, data: '' }

/** Holds the output and files of one attempt: small content inline, the rest as blobs in a directory. */
export class ResultContent {
  readonly blobs: string[] = []
  readonly #dir: string
  #inlineBytes = 0
  #pack: { readonly blob: string; size: number } | undefined

  constructor(dir: string) {
    this.#dir = dir
  }

  pathOf(blob: string): string {
    return join(this.#dir, blob)
  }

  newBlob(): string {
    const blob = randomUUID()
    this.blobs.push(blob)
    return blob
  }

  /** The file's bytes from `start` on. It may be moved away. */
  async takeFile(path: string, stats: Stats, start = 0): Promise<ContentRef> {
    const from = osPath(path)
    if (stats.size <= LIMITS.commandInlineBytes) return this.#takeBytes(readFileSync(from).subarray(start))
    const blob = this.newBlob()
    const copy = async (): Promise<void> =>
      await pipeline(createReadStream(from, { start }), createWriteStream(this.pathOf(blob)))
    await (start === 0 && stats.nlink === 1 ? rename(from, this.pathOf(blob)).catch(copy) : copy())
    return { blob, offset: 0, size: stats.size - start }
  }

  discard(): void {
    this.#pack = undefined
    for (const blob of this.blobs.splice(0)) removeEntry(this.pathOf(blob))
  }

  #takeBytes(bytes: Buffer): ContentRef {
    const size = bytes.length
    if (this.#inlineBytes + size <= MAX_INLINE_BYTES_PER_RESULT) {
      this.#inlineBytes += size
      return { size, data: bytes.toString('base64') }
    }
    const pack = (this.#pack ??= { blob: this.newBlob(), size: 0 })
    appendFileSync(this.pathOf(pack.blob), bytes)
    pack.size += size
    return { blob: pack.blob, offset: pack.size - size, size }
  }
}

/** Collects one output stream. Writes are synchronous, so a fast command waits for the disk. */
export class OutputCapture {
  size = 0
  readonly #content: ResultContent
  #pieces: Buffer[] = []
  #blob: string | undefined

  constructor(content: ResultContent) {
    this.#content = content
  }

  write(bytes: Buffer): void {
    if (this.size + bytes.length <= LIMITS.commandInlineBytes) this.#pieces.push(bytes)
    else {
      const blob = this.#blob ?? this.#content.newBlob()
      appendFileSync(
        this.#content.pathOf(blob),
        this.#blob === undefined ? Buffer.concat([...this.#pieces, bytes]) : bytes
      )
      this.#blob = blob
      this.#pieces = [...this.#pieces.slice(-15), bytes]
    }
    this.size += bytes.length
  }

  truncate(size: number): void {
    if (size === this.size) return
    this.size = size
    if (this.#blob === undefined) this.#pieces = [Buffer.concat(this.#pieces, size)]
    else truncateSync(this.#content.pathOf(this.#blob), size)
  }

  /** The file of a stream that is too long to be inline. */
  get path(): string {
    return this.#content.pathOf(this.#blob ?? '')
  }

  /** All of a short stream, the end of a long one. */
  get tail(): string {
    return Buffer.concat(this.#pieces).toString()
  }

  /** The end of a stream that is too long to be inline, for the job's log. */
  get end(): OutputTail | undefined {
    if (this.#blob === undefined) return undefined
    const offset = Math.max(0, this.size - LOGGED_END_BYTES)
    return { offset, data: withRandomAccess(this.path, read => read(offset, LOGGED_END_BYTES)).toString('base64') }
  }

  get content(): ContentRef {
    const { size } = this
    if (this.#blob !== undefined) return { blob: this.#blob, offset: 0, size }
    return size === 0 ? NO_CONTENT : { size, data: Buffer.concat(this.#pieces).toString('base64') }
  }
}
