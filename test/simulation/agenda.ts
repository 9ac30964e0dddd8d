interface Entry {
  readonly at: number
  readonly order: number
  readonly run: () => void
}

/** Event queue: a binary min-heap ordered by time, then by insertion. */
export class SimulatedEventQueue {
  readonly #heap: Entry[] = []
  #order = 0

  get next(): Entry | undefined {
    return this.#heap[0]
  }

  add(at: number, run: () => void): void {
    const heap = this.#heap
    let index = heap.length
    const entry = { at, order: this.#order++, run }
    heap.push(entry)
    while (index > 0) {
      const parent = (index - 1) >> 1
      if (isBefore(heap[parent] as Entry, entry)) break
      heap[index] = heap[parent] as Entry
      index = parent
    }
    heap[index] = entry
  }

  take(): Entry | undefined {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    if (first === undefined || last === undefined || heap.length === 0) return first
    let index = 0
    for (;;) {
      let child = 2 * index + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && isBefore(heap[child + 1] as Entry, heap[child] as Entry)) child++
      if (isBefore(last, heap[child] as Entry)) break
      heap[index] = heap[child] as Entry
      index = child
    }
    heap[index] = last
    return first
  }
}

function isBefore(a: Entry, b: Entry): boolean {
  return a.at < b.at || (a.at === b.at && a.order < b.order)
}
