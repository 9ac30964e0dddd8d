/** How a run of a command ended, as the runner wrote it down. */
export interface RunnerEnding {
  readonly seq: number
  readonly exitCode: number
  /** how often it ran */
  readonly tries: number
  readonly runMs: number
}

/** More tries than anybody can ask for; an untrusted worker may write any number. */
const MAX_TRIES = 100

/** Reads what the runner wrote about the commands of a chunk: a line for each try, of which the last one counts. */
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

/** Splits what the commands of a chunk printed, one after the other, without holding it in memory. */
export class PrintedReader {
  readonly #data: AsyncIterator<Uint8Array>
  readonly #mark: Buffer
  #rest: Buffer = Buffer.alloc(0)
  #isOver = false

  /** @param token begins the line behind the output of each command; a newline of its own stands before it */
  constructor(data: AsyncIterable<Uint8Array>, token: string) {
    this.#data = data[Symbol.asyncIterator]()
    this.#mark = Buffer.from(`\n${token}\n`)
  }

  /** What the next command printed. Read it to its end before you ask for another. */
  async *next(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const end = this.#rest.indexOf(this.#mark)
      if (end >= 0) {
        if (end > 0) yield this.#rest.subarray(0, end)
        this.#rest = this.#rest.subarray(end + this.#mark.length)
        return
      }
      // the mark may have begun in the last bytes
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
