import { countsOf } from './counts.ts'

/** Median of the last `size` values; 0 while there is none. */
export class Median {
  /** oldest first */
  readonly #values: number[]
  /** the source of each value, if known */
  readonly #sources: (string | undefined)[]
  readonly #size: number
  /** by share */
  readonly #quantiles = new Map<number, number>()

  /** @param values updated in place */
  constructor(size = 31, values: number[] = []) {
    this.#size = size
    this.#values = values
    this.#sources = values.map(() => undefined)
  }

  /** @param source sources share the window equally, so that fast ones cannot dominate it */
  add(value: number, source?: string): void {
    if (this.#values.length >= this.#size) this.#drop(this.#sources.indexOf(this.#largestSource(source)))
    this.#values.push(value)
    this.#sources.push(source)
    this.#quantiles.clear()
  }

  /** The source with the most values, counting one more for `next`. */
  #largestSource(next: string | undefined): string | undefined {
    const counts = countsOf([...this.#sources, next])
    const countOf = (source: string | undefined): number => counts.get(source) ?? 0
    return this.#sources.reduce(
      (largest, source) => (countOf(source) > countOf(largest) ? source : largest),
      this.#sources[0]
    )
  }

  #drop(index: number): void {
    this.#values.splice(index, 1)
    this.#sources.splice(index, 1)
  }

  values(): readonly number[] {
    return this.#values
  }

  get count(): number {
    return this.#values.length
  }

  get value(): number {
    return this.quantile(0.5)
  }

  get mean(): number {
    return this.#values.reduce((sum, value) => sum + value, 0) / Math.max(1, this.count)
  }

  /**
   * The given quantile, or 0 if empty. With three or more sources each has equal weight, so that none dominates by
   * filling unused slots.
   */
  quantile(share: number): number {
    return this.#quantiles.getOrInsertComputed(share, () => this.#computeQuantile(share))
  }

  #computeQuantile(share: number): number {
    const counts = countsOf(this.#sources)
    if (counts.size < 3)
      return (
        new Float64Array(this.#values).sort()[Math.min(this.count - 1, Math.floor(share * this.count + ROUNDING))] ?? 0
      )
    const weightAt = (index: number): number => 1 / (counts.get(this.#sources[index]) ?? 1)
    const sorted = [...this.#values.entries()].sort(([, a], [, b]) => a - b)
    let left = share * counts.size + ROUNDING
    for (const [index, value] of sorted) {
      left -= weightAt(index)
      if (left < 0) return value
    }
    return sorted.at(-1)?.[1] ?? 0
  }
}

const ROUNDING = 1e-9
