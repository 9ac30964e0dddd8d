/** A command's exit record, as written by the runner. */
export interface RunnerExitRecord {
  readonly seq: number
  readonly exitCode: number
  readonly tries: number
  readonly runMs: number
  /** of the tries before the last */
  readonly earlierCodes: readonly number[]
}

/** Above any configurable count. An untrusted worker may report any number. */
const MAX_TRIES = 100

/** Parses a chunk's exit records. There is one line per try, and a command's last line wins. */
export function parseExitRecords(text: string): readonly RunnerExitRecord[] {
  const last = new Map<number, RunnerExitRecord>()
  for (const line of text.split('\n')) {
    const [seq, exitCode, tries, start, end] = line.split(' ').map(Number)
    if (seq === undefined || exitCode === undefined || tries === undefined || start === undefined || end === undefined)
      continue
    const before = last.get(seq)
    const earlierCodes = before === undefined ? [] : [...before.earlierCodes, before.exitCode].slice(0, MAX_TRIES)
    const runMs = Math.max(0, end - start) * 10
    last.set(seq, { seq, exitCode, tries: Math.min(tries, MAX_TRIES), runMs, earlierCodes })
  }
  return [...last.values()]
}

/** Splits a chunk's concatenated output by command, without buffering it. */
export class DelimitedOutputReader {
  readonly #data: AsyncIterator<Uint8Array>
  readonly #delimiter: Buffer
  #rest: Buffer = Buffer.alloc(0)
  #isExhausted = false

  /** @param token the delimiter line that follows each command's output, after an added newline */
  constructor(data: AsyncIterable<Uint8Array>, token: string) {
    this.#data = data[Symbol.asyncIterator]()
    this.#delimiter = Buffer.from(`\n${token}\n`)
  }

  /** Yields the next command's output. Consume it fully before calling again. */
  async *next(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const end = this.#rest.indexOf(this.#delimiter)
      if (end >= 0) {
        if (end > 0) yield this.#rest.subarray(0, end)
        this.#rest = this.#rest.subarray(end + this.#delimiter.length)
        return
      }
      // Hold back a possible partial delimiter.
      const safeBytes = this.#isExhausted
        ? this.#rest.length
        : Math.max(0, this.#rest.length - this.#delimiter.length + 1)
      if (safeBytes > 0) yield this.#rest.subarray(0, safeBytes)
      this.#rest = this.#rest.subarray(safeBytes)
      if (this.#isExhausted) return
      const part = await this.#data.next()
      if (part.done === true) this.#isExhausted = true
      else this.#rest = Buffer.concat([this.#rest, part.value])
    }
  }

  async close(): Promise<void> {
    await this.#data.return?.()
  }
}
