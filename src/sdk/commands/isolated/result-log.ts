/** A command's exit record, as written by the runner. */
export interface RunnerEnding {
  readonly seq: number
  readonly exitCode: number
  readonly tries: number
  readonly runMs: number
}

/** Above any configurable count. An untrusted worker may report any number. */
const MAX_TRIES = 100

/** Parses a chunk's exit records. There is one line per try, and a command's last line wins. */
export function readEndings(text: string): readonly RunnerEnding[] {
  const last = new Map<number, RunnerEnding>()
  for (const line of text.split('\n')) {
    const [seq, exitCode, tries, start, end] = line.split(' ').map(Number)
    if (seq === undefined || exitCode === undefined || tries === undefined || start === undefined || end === undefined)
      continue
    last.set(seq, { seq, exitCode, tries: Math.min(tries, MAX_TRIES), runMs: Math.max(0, end - start) * 10 })
  }
  return [...last.values()]
}

/** Splits a chunk's concatenated output by command, without buffering it. */
export class PrintedReader {
  readonly #data: AsyncIterator<Uint8Array>
  readonly #mark: Buffer
  #rest: Buffer = Buffer.alloc(0)
  #isOver = false

  /** @param token the delimiter line that follows each command's output, after an added newline */
  constructor(data: AsyncIterable<Uint8Array>, token: string) {
    this.#data = data[Symbol.asyncIterator]()
    this.#mark = Buffer.from(`\n${token}\n`)
  }

  /** Yields the next command's output. Consume it fully before calling again. */
  async *next(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const end = this.#rest.indexOf(this.#mark)
      if (end >= 0) {
        if (end > 0) yield this.#rest.subarray(0, end)
        this.#rest = this.#rest.subarray(end + this.#mark.length)
        return
      }
      // Hold back a possible partial delimiter.
      const sure = this.#isOver ? this.#rest.length : Math.max(0, this.#rest.length - this.#mark.length + 1)
      if (sure > 0) yield this.#rest.subarray(0, sure)
      this.#rest = this.#rest.subarray(sure)
      if (this.#isOver) return
      const part = await this.#data.next()
      if (part.done === true) this.#isOver = true
      else this.#rest = Buffer.concat([this.#rest, part.value])
    }
  }

  async close(): Promise<void> {
    await this.#data.return?.()
  }
}
