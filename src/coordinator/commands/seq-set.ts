/** A set of sequence numbers that takes constant memory while they arrive without lasting gaps. */
export class SeqSet {
  /** all numbers from 1 to this one are members */
  #contiguous = 0
  readonly #others = new Set<number>()

  get size(): number {
    return this.#contiguous + this.#others.size
  }

  has(seq: number): boolean {
    return (seq >= 1 && seq <= this.#contiguous) || this.#others.has(seq)
  }

  add(seq: number): void {
    if (!this.has(seq)) this.#others.add(seq)
    while (this.#others.delete(this.#contiguous + 1)) this.#contiguous++
  }
}
