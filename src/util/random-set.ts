/** A set with constant-time insertion, deletion and uniform sampling. */
export class RandomSet<T> {
  readonly #values: T[] = []
  readonly #indexes = new Map<T, number>()

  has(value: T): boolean {
    return this.#indexes.has(value)
  }

  add(value: T): void {
    if (!this.has(value)) this.#indexes.set(value, this.#values.push(value) - 1)
  }

  delete(value: T): void {
    const index = this.#indexes.get(value)
    if (index === undefined) return
    this.#indexes.delete(value)
    const last = this.#values.pop() as T
    if (index === this.#values.length) return
    this.#values[index] = last
    this.#indexes.set(last, index)
  }

  clear(): void {
    this.#values.length = 0
    this.#indexes.clear()
  }

  /** @param chance uniform in [0, 1) */
  sample(chance: () => number): T | undefined {
    return this.#values.length === 0 ? undefined : this.#values[Math.floor(chance() * this.#values.length)]
  }
}
