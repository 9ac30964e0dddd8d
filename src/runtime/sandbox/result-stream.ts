import type { OutputFile, TaskIo } from '../../model/task.ts'

/** High-water mark for buffered bytes. */
const PAUSE_BYTES = 4 * 1024 * 1024
/** Memory charged per file on top of content and path, so that a million empty files cannot queue up. */
const FILE_OVERHEAD_BYTES = 1024

/** Streams result files to the collector, with backpressure on the sender. */
export class ResultStream {
  readonly #collect: TaskIo['collect']
  readonly #setPaused: (isPaused: boolean) => void
  #chain: Promise<void> | undefined
  #current: Incoming | undefined
  #bufferedBytes = 0
  #isPaused = false
  #error: unknown

  constructor(collect: TaskIo['collect'], setPaused: (isPaused: boolean) => void) {
    this.#collect = collect
    this.#setPaused = setPaused
  }

  get isPaused(): boolean {
    return this.#isPaused
  }

  /** bytes of the current file not yet received */
  get missing(): number {
    return this.#current?.missing ?? 0
  }

  open(path: string, size: number): void {
    const incoming = new Incoming(size, bytes => this.#drained(bytes))
    this.#current = incoming
    const file: OutputFile = { path, size, data: incoming }
    const ownBytes = FILE_OVERHEAD_BYTES + 2 * path.length
    this.#filled(ownBytes)
    this.#chain = (this.#chain ?? Promise.resolve()).then(async () => {
      try {
        if (this.#error === undefined) await this.#collect(file)
      } catch (error) {
        this.#error = error
      }
      incoming.discard()
      this.#drained(ownBytes)
    })
  }

  push(bytes: Uint8Array): void {
    if (bytes.byteLength === 0) return
    this.#filled(bytes.byteLength)
    this.#current?.push(bytes)
  }

  /** Ends the files that are still open with an error. */
  fail(error: Error): void {
    this.#current?.fail(error)
  }

  /** Resolves once all files are collected, with the collector's error if any. */
  async finished(): Promise<unknown> {
    if (this.#chain !== undefined) await this.#chain
    return this.#error
  }

  get isIdle(): boolean {
    return this.#chain === undefined
  }

  #filled(bytes: number): void {
    this.#bufferedBytes += bytes
    if (this.#isPaused || this.#bufferedBytes <= PAUSE_BYTES) return
    this.#isPaused = true
    this.#setPaused(true)
  }

  #drained(bytes: number): void {
    this.#bufferedBytes -= bytes
    if (!this.#isPaused || this.#bufferedBytes > PAUSE_BYTES / 4) return
    this.#isPaused = false
    this.#setPaused(false)
  }
}

class Incoming implements AsyncIterable<Uint8Array> {
  readonly #onDrained: (bytes: number) => void
  #queue: Uint8Array[] = []
  #wake: (() => void) | undefined
  #failure: Error | undefined
  #discarded = false
  missing: number

  constructor(size: number, onDrained: (bytes: number) => void) {
    this.missing = size
    this.#onDrained = onDrained
  }

  push(bytes: Uint8Array): void {
    this.missing -= bytes.byteLength
    if (this.#discarded) return this.#onDrained(bytes.byteLength)
    this.#queue.push(bytes)
    this.#wake?.()
  }

  fail(error: Error): void {
    if (this.missing > 0) this.#failure = error
    this.#wake?.()
  }

  discard(): void {
    this.#discarded = true
    for (const bytes of this.#queue.splice(0)) this.#onDrained(bytes.byteLength)
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Uint8Array> {
    for (;;) {
      const bytes = this.#queue.shift()
      if (bytes !== undefined) {
        this.#onDrained(bytes.byteLength)
        yield bytes
      } else if (this.#failure !== undefined) throw this.#failure
      else if (this.missing <= 0) return
      else await new Promise<void>(resolve => (this.#wake = resolve))
    }
  }
}
