/** A map that evicts the least recently set entry when over capacity. */
export class BoundedMap<K, V> extends Map<K, V> {
  readonly #capacity: number

  constructor(capacity: number) {
    super()
    this.#capacity = capacity
  }

  override set(key: K, value: V): this {
    this.delete(key)
    super.set(key, value)
    if (this.size > this.#capacity) {
      const [oldest] = this.keys()
      this.delete(oldest as K)
    }
    return this
  }

  // The inherited ones do not call `set`, and so would evict nothing.

  override getOrInsert(key: K, value: V): V {
    return this.#touch(key, () => value)
  }

  override getOrInsertComputed(key: K, compute: (key: K) => V): V {
    return this.#touch(key, compute)
  }

  #touch(key: K, compute: (key: K) => V): V {
    const value = this.has(key) ? (this.get(key) as V) : compute(key)
    this.set(key, value)
    return value
  }
}
