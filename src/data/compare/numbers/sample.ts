const SAMPLE_PAIRS = 512

/** A reservoir sample of pairs (Algorithm L). The generator has a fixed seed, so that a comparison is repeatable. */
export class Sample {
  readonly a: number[] = []
  readonly b: number[] = []
  count = 0
  /** the count at which the next pair is kept */
  #next: number
  #weight: number
  #state = 1

  constructor() {
    // not initializers: see the constructor of `SurveyedColumn`
    this.#next = this.#weight = 1
  }

  add(a: number, b: number): void {
    if (++this.count === this.#next) this.#keep(a, b)
  }

  #keep(a: number, b: number): void {
    const slot = this.count <= SAMPLE_PAIRS ? this.a.length : Math.floor(this.#random() * SAMPLE_PAIRS)
    this.a[slot] = a
    this.b[slot] = b
    this.#next++
    if (this.count < SAMPLE_PAIRS) return
    this.#weight *= this.#random() ** (1 / SAMPLE_PAIRS)
    this.#next += Math.floor(Math.log(this.#random()) / Math.log1p(-this.#weight))
  }

  /** Strictly between 0 and 1. */
  #random(): number {
    this.#state = (Math.imul(this.#state, 1_664_525) + 1_013_904_223) | 0
    return ((this.#state >>> 0) + 0.5) / 2 ** 32
  }
}
