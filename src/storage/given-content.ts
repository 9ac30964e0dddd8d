import { BoundedMap } from '../util/bounded-map.ts'

/** An evicted entry only causes a refetch. */
const MOST_GIVEN = 32_768

/**
 * Records which coordinator (on a worker) or job (on a coordinator) supplied each blob. Knowing a hash must not grant
 * access to another tenant's cached blob, which could be exfiltrated as a result.
 */
export class GivenContent {
  readonly #given = new BoundedMap<string, true>(MOST_GIVEN)

  add(source: string, sha256: string): void {
    this.#given.set(`${source} ${sha256}`, true)
  }

  has(source: string, sha256: string): boolean {
    return this.#given.has(`${source} ${sha256}`)
  }
}
