import { BoundedMap } from '../util/bounded-map.ts'

/** An evicted entry only causes a refetch. */
const MAX_ENTRIES = 32_768

/**
 * Records which coordinator (on a worker) or job (on a coordinator) supplied each blob. Knowing a hash must not grant
 * access to another tenant's cached blob, which could be exfiltrated as a result.
 */
export class ContentProvenance {
  readonly #entries = new BoundedMap<string, true>(MAX_ENTRIES)

  add(source: string, sha256: string): void {
    this.#entries.set(`${source} ${sha256}`, true)
  }

  has(source: string, sha256: string): boolean {
    return this.#entries.has(`${source} ${sha256}`)
  }
}
