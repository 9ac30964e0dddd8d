import { createHash } from 'node:crypto'

const MAX_RECENT_LINES = 50

/** Event trace: a hash of all lines, and the text of the latest ones. */
export class Trace {
  readonly #hash = createHash('sha256')
  readonly #recent: string[] = []
  readonly #print: ((line: string) => void) | undefined
  #lines = 0

  /** `print` is called for every line. */
  constructor(print?: (line: string) => void) {
    this.#print = print
  }

  add(line: string): void {
    this.#hash.update(line).update('\n')
    this.#recent[this.#lines++ % MAX_RECENT_LINES] = line
    this.#print?.(line)
  }

  /** the last 50 lines, oldest first */
  recent(): readonly string[] {
    const from = this.#lines % MAX_RECENT_LINES
    return [...this.#recent.slice(from), ...this.#recent.slice(0, from)]
  }

  digest(): string {
    return this.#hash.copy().digest('hex')
  }
}
