import { BoundedMap } from '../util/bounded-map.ts'

/** What is forgotten is fetched again. */
const MOST_GIVEN = 32_768

/**
 * Which coordinator has given which content to a worker, or for which job a coordinator got it. What is here may be
 * another's, and a hash alone gives no right to it: it could be sent back as a result.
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
