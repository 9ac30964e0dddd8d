import { BoundedMap } from '../../util/bounded-map.ts'
import type { ImageStore } from './image-store.ts'

const RECHECK_MS = 24 * 3_600_000
const MAX_REMEMBERED = 1024

interface Check {
  /** `performance.now()` at its start */
  readonly at: number
  readonly done: Promise<void>
}

/**
 * Decides when a cached image is checked for damage: at its first use by this process, after a wrong result, and daily.
 * A damaged one is removed, so that the caller fetches it again.
 */
export class ImageChecks {
  readonly #store: ImageStore
  readonly #remove: (key: string) => Promise<void>
  readonly #checks = new BoundedMap<string, Check>(MAX_REMEMBERED)
  readonly #reports = new BoundedMap<string, number>(MAX_REMEMBERED)
  readonly #doubted = new Set<string>()
  /** images of an engine that were fetched again, since its files cannot be read */
  readonly #replaced = new BoundedMap<string, true>(MAX_REMEMBERED)
  readonly #damagedAt = new BoundedMap<string, number>(MAX_REMEMBERED)

  constructor(store: ImageStore, remove: (key: string) => Promise<void>) {
    this.#store = store
    this.#remove = remove
  }

  /** @param report the number of a report of a wrong result */
  doubt(key: string, report: number): void {
    if (report <= (this.#reports.get(key) ?? 0)) return
    this.#reports.set(key, report)
    this.#doubted.add(key)
  }

  wasDamaged(key: string, since: number): boolean {
    return (this.#damagedAt.get(key) ?? -Infinity) >= since
  }

  /** @param isInUse postpones the daily check */
  async check(key: string, isInUse: boolean): Promise<void> {
    const last = this.#checks.get(key)
    const isDoubted = this.#doubted.delete(key)
    const at = performance.now()
    if (last !== undefined && !isDoubted && (isInUse || at - last.at < RECHECK_MS)) return await last.done
    const done = this.#run(key, isDoubted, last)
    this.#checks.set(key, { at, done })
    done.catch(() => this.#checks.delete(key))
    await done
  }

  async #run(key: string, isDoubted: boolean, last: Check | undefined): Promise<void> {
    await last?.done.catch(() => undefined)
    if (this.#store.isDamaged === undefined) {
      if (!isDoubted || this.#replaced.has(key)) return
      this.#replaced.set(key, true)
    } else {
      if (!(await this.#store.isDamaged(key))) return
      this.#damagedAt.set(key, performance.now())
    }
    await this.#remove(key)
  }
}
