import type { Prng } from '../../../src/cluster/chaos/prng.ts'
import type { Store, Write } from '../../../src/model/services.ts'

/** Current disk behaviour. `full` and `fsync` reject every batch. */
export type DiskState = 'fast' | 'slow' | 'full' | 'fsync'

export interface DiskHooks {
  readonly after: (ms: number, run: () => void) => void
  /** Signals a resolved promise: microtasks must run before the next event. */
  readonly touch: () => void
  /** Crash point. Returns true if the process was killed here. */
  readonly dies: (when: 'before-write' | 'after-write') => boolean
  /** Called for every persisted batch. */
  readonly onApplied: (writes: readonly Write[]) => void
}

/**
 * A node's store on a virtual disk. Batches are atomic and durable once acknowledged. One in flight at a crash may or
 * may not survive.
 */
export class SimulatedDisk implements Store {
  state: DiskState = 'fast'
  readonly #dice: Prng
  readonly #hooks: DiskHooks
  readonly #data = new Map<string, string>()
  #inFlight = new Set<readonly Write[]>()

  constructor(dice: Prng, hooks: DiskHooks) {
    this.#dice = dice
    this.#hooks = hooks
  }

  get(key: string): Promise<string | undefined> {
    return Promise.resolve(this.#data.get(key))
  }

  /** Synchronous read for invariant checks. */
  peek(key: string): string | undefined {
    return this.#data.get(key)
  }

  async *range({
    gte,
    lt,
    limit = Infinity,
    reverse = false
  }: {
    gte: string
    lt: string
    limit?: number
    reverse?: boolean
  }): AsyncGenerator<readonly [string, string]> {
    const keys = [...this.#data.keys()].filter(key => key >= gte && key < lt).sort()
    if (reverse) keys.reverse()
    for (const key of keys.slice(0, limit)) yield await Promise.resolve([key, this.#data.get(key) ?? ''] as const)
  }

  batch(writes: readonly Write[]): Promise<void> {
    const { dies, after } = this.#hooks
    if (dies('before-write')) return new Promise(() => undefined)
    if (this.state === 'full' || this.state === 'fsync') {
      // After a failed fsync, the data may or may not be persisted.
      if (this.state === 'fsync' && this.#dice.chance(0.5)) this.#apply(writes)
      return Promise.reject(new Error(this.state === 'full' ? 'no space left on device' : 'fsync failed'))
    }
    if (this.state === 'fast') {
      this.#apply(writes)
      return dies('after-write') ? new Promise(() => undefined) : Promise.resolve()
    }
    this.#inFlight.add(writes)
    return new Promise(resolve => {
      after(this.#dice.whole(1, 1500), () => {
        if (!this.#inFlight.delete(writes)) return
        this.#apply(writes)
        if (dies('after-write')) return
        after(this.#dice.whole(0, 20), () => {
          this.#hooks.touch()
          resolve()
        })
      })
    })
  }

  close(): Promise<void> {
    return Promise.resolve()
  }

  /** Simulates a crash: each in-flight batch is randomly applied or lost. */
  crash(): void {
    const inFlight = this.#inFlight
    this.#inFlight = new Set()
    for (const writes of inFlight) if (this.#dice.chance(0.5)) this.#apply(writes)
  }

  #apply(writes: readonly Write[]): void {
    for (const { key, value } of writes) {
      if (value === undefined) this.#data.delete(key)
      else this.#data.set(key, value)
    }
    this.#hooks.onApplied(writes)
  }
}
