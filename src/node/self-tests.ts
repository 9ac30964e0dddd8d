import type { SelfTestListener } from '../runtime/executors.ts'

/** The failed self-tests of a node. Lazy runtimes report long after the node has started. */
export class SelfTests {
  readonly #failures = new Map<string, string>()
  /** called when a platform has begun or ceased to fail */
  onChange: () => void = () => undefined

  readonly record: SelfTestListener = (platform, failure) => {
    const before = this.#failures.size
    if (failure === undefined) this.#failures.delete(platform)
    else this.#failures.set(platform, failure)
    if (this.#failures.size !== before) this.onChange()
  }

  /** Error messages by platform. */
  failures(): Readonly<Record<string, string>> {
    return Object.fromEntries(this.#failures)
  }

  usable(platforms: Iterable<string>): readonly string[] {
    return [...platforms].filter(platform => !this.#failures.has(platform))
  }
}
