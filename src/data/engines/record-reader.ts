import type { RecordBlock } from './input/records.ts'

interface RecordRun {
  readonly bytes: Buffer
  /** without blank ones; exact only where their number is limited */
  readonly records: number
}

/** Identifies blank records, which count towards no limit and stay with the preceding record. */
export type BlankTest = (bytes: Buffer, start: number, end: number) => boolean

export class RecordReader {
  readonly #blocks: AsyncIterator<RecordBlock>
  #block: RecordBlock | undefined
  readonly #isBlank: BlankTest
  #index = 0
  #offset = 0

  constructor(blocks: AsyncIterable<RecordBlock>, isBlank: BlankTest = () => false) {
    this.#isBlank = isBlank
    this.#blocks = blocks[Symbol.asyncIterator]()
  }

  /** Bytes of all records that were taken. */
  get offset(): number {
    return this.#offset
  }

  async hasMore(): Promise<boolean> {
    if (this.#block !== undefined) return true
    const next = await this.#blocks.next()
    if (next.done === true) return false
    this.#block = next.value
    this.#index = 0
    return true
  }

  /**
   * The next records, up to both limits. Undefined when there are no more, or when the next one is too large.
   *
   * @param atLeastOne return the next record however large it is
   */
  async take(limit: { records: number; bytes: number }, atLeastOne: boolean): Promise<RecordRun | undefined> {
    if (!(await this.hasMore())) return undefined
    const block = this.#block as RecordBlock
    const { bytes } = block
    if (block.isContinued === true) return this.#taken(bytes, bytes.length, block.counts?.[0] ?? 0)
    // if the whole block fits, record boundaries are not needed
    if (this.#index === 0 && limit.records === Infinity && bytes.length <= limit.bytes)
      return this.#taken(bytes, bytes.length, this.#isBlank(bytes, 0, bytes.length) ? 0 : 1)
    const { ends } = block
    const start = this.#index === 0 ? 0 : (ends[this.#index - 1] as number)
    let [end, records] = [start, 0]
    for (; this.#index < ends.length; this.#index++) {
      const next = ends[this.#index] as number
      if (!this.#isBlank(bytes, end, next)) {
        const count = block.counts?.[this.#index] ?? 1
        const fits = records + count <= limit.records && next - start <= limit.bytes
        if (!fits && !(atLeastOne && records === 0)) break
        records += count
      }
      end = next
    }
    return end === start ? undefined : this.#taken(bytes.subarray(start, end), end, records)
  }

  async close(): Promise<void> {
    await this.#blocks.return?.()
  }

  #taken(bytes: Buffer, end: number, records: number): RecordRun {
    this.#offset += bytes.length
    if (end === this.#block?.bytes.length) this.#block = undefined
    return { bytes, records }
  }
}
