/** A set of sequence numbers, stored as ranges: it takes constant memory while they arrive in order. */
export class SeqSet {
  size = 0
  /** ascending and not adjacent */
  readonly #ranges: { first: number; last: number }[] = []

  has(seq: number): boolean {
    const range = this.#ranges[this.#indexAfter(seq) - 1]
    return range !== undefined && seq <= range.last
  }

  add(seq: number): void {
    const index = this.#indexAfter(seq)
    const before = this.#ranges[index - 1]
    const after = this.#ranges[index]
    if (before !== undefined && seq <= before.last) return
    this.size++
    if (before?.last === seq - 1 && after?.first === seq + 1) {
      before.last = after.last
      this.#ranges.splice(index, 1)
    } else if (before?.last === seq - 1) before.last = seq
    else if (after?.first === seq + 1) after.first = seq
    else this.#ranges.splice(index, 0, { first: seq, last: seq })
  }

  #indexAfter(seq: number): number {
    let low = 0
    let high = this.#ranges.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#ranges[middle]?.first ?? 0) <= seq) low = middle + 1
      else high = middle
    }
    return low
  }
}
