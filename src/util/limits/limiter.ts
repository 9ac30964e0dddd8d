/** Who is charged: a subnet, host, peer, user or job. `undefined` is the scope of a resource that is not divided. */
type LimitScope = string | symbol | undefined

/** Ends a reservation. Further calls do nothing. */
export type ReleaseReservation = () => void

interface Reservation<Holder> {
  readonly holder: Holder
  readonly scope: LimitScope
  amount: number
}

type Waiter = (release: ReleaseReservation) => void

interface WaitQueue {
  readonly waiters: Set<Waiter>
  /** Kept between grants: a new iterator scans past all deleted entries, which is quadratic for a long queue. */
  head?: Iterator<Waiter, undefined> | undefined
}

/**
 * Accounts for one resource by scope. Amounts are integers. The method chooses the overflow policy:
 *
 * - reject: `tryReserve` fails while the scope is full.
 * - wait: `acquire` and `run` queue in FIFO order. A full scope never delays another.
 * - evict: `hold` always succeeds, and `evict` reclaims from the scope that uses most. This suits resources shared by
 *   untrusted peers, where the other policies would let early arrivals lock everyone else out.
 */
export class Limiter<Holder = never> {
  readonly #perScope: number
  readonly #used = new Map<LimitScope, number>()
  readonly #queues = new Map<LimitScope, WaitQueue>()
  /** oldest first */
  readonly #held = new Map<Holder, Reservation<Holder>>()
  #total = 0

  constructor(perScope = Infinity) {
    this.#perScope = perScope
  }

  get total(): number {
    return this.#total
  }

  /** The number of scopes that use anything. */
  get activeScopes(): number {
    return this.#used.size
  }

  used(scope?: LimitScope): number {
    return this.#used.get(scope) ?? 0
  }

  waiting(scope?: LimitScope): number {
    return this.#queues.get(scope)?.waiters.size ?? 0
  }

  tryReserve(scope?: LimitScope, amount = 1): ReleaseReservation | undefined {
    if (this.used(scope) + amount > this.#perScope) return undefined
    this.#charge(scope, amount)
    let isReleased = false
    return () => {
      if (isReleased) return
      isReleased = true
      this.#charge(scope, -amount)
    }
  }

  /** Counts existing usage, whatever the limit. For a limiter that is rebuilt from state for each decision. */
  add(scope: LimitScope, amount: number): void {
    if (amount > 0) this.#charge(scope, amount)
  }

  /**
   * Whether `amount` fits in a capacity that all scopes share. Untrusted peers may never use what they reserve, so
   * each scope counts against the others only up to an equal share.
   */
  fitsFairly(scope: LimitScope, amount: number, capacity: number): boolean {
    const share = capacity / (this.#used.size + (this.#used.has(scope) ? 0 : 1))
    let taken = this.used(scope)
    for (const [other, used] of this.#used) if (other !== scope) taken += Math.min(used, share)
    return taken + amount <= capacity
  }

  /** Waits for one unit. Resolves with undefined if the signal aborts first. */
  acquire(request: { scope: LimitScope; signal?: never }): Promise<ReleaseReservation>
  acquire(request: { scope?: LimitScope; signal: AbortSignal }): Promise<ReleaseReservation | undefined>
  async acquire(request: { scope?: LimitScope; signal?: AbortSignal }): Promise<ReleaseReservation | undefined> {
    const { scope, signal } = request
    if (signal?.aborted === true) return undefined
    return this.tryReserve(scope) ?? (await this.#enqueue(scope, signal))
  }

  /** Holds one unit while `work` runs. Starts it synchronously if the scope is not full. */
  async run<T>(scope: LimitScope, work: () => Promise<T>): Promise<T> {
    const release = this.tryReserve(scope) ?? (await this.acquire({ scope }))
    try {
      return await work()
    } finally {
      release()
    }
  }

  /** Sets the evictable amount of a holder. It keeps its age unless its scope changes or the amount drops to 0. */
  hold(holder: Holder, scope: LimitScope, amount = 1): void {
    const held = this.#held.get(holder)
    if (held !== undefined && held.scope === scope && amount > 0) {
      this.#charge(scope, amount - held.amount)
      held.amount = amount
      return
    }
    this.release(holder)
    if (amount === 0) return
    this.#held.set(holder, { holder, scope, amount })
    this.#charge(scope, amount)
  }

  release(holder: Holder): void {
    const held = this.#held.get(holder)
    if (held === undefined) return
    this.#held.delete(holder)
    this.#charge(held.scope, -held.amount)
  }

  /** The reservations of the scope that uses most, or of all that tie for it; oldest first. */
  evictionCandidates(): readonly Readonly<Reservation<Holder>>[] {
    const held = [...this.#held.values()]
    const max = held.reduce((max, { scope }) => Math.max(max, this.used(scope)), 0)
    return held.filter(({ scope }) => this.used(scope) === max)
  }

  /**
   * Releases holders until the total fits, each from the scope that then uses most. The caller must stop the holder
   * that is yielded; whatever else that releases counts before the next one is chosen.
   * @param order which holder of that scope goes first
   */
  *evict(maxTotal: number, order: 'oldest' | 'largest'): Generator<Holder> {
    while (this.#total > maxTotal && this.#held.size > 0) {
      const { holder } = this.evictionCandidates().reduce((chosen, next) =>
        order === 'largest' && next.amount > chosen.amount ? next : chosen
      )
      this.release(holder)
      yield holder
    }
  }

  #enqueue(scope: LimitScope, signal: AbortSignal | undefined): Promise<ReleaseReservation | undefined> {
    return new Promise(resolve => {
      const queue: WaitQueue = this.#queues.get(scope) ?? { waiters: new Set() }
      const settle = (release?: ReleaseReservation): void => {
        queue.waiters.delete(settle)
        if (queue.waiters.size === 0) this.#queues.delete(scope)
        signal?.removeEventListener('abort', onAbort)
        resolve(release)
      }
      const onAbort = (): void => {
        // An idle iterator would retain every table that the set outgrows.
        queue.head = undefined
        settle()
      }
      signal?.addEventListener('abort', onAbort)
      queue.waiters.add(settle)
      this.#queues.set(scope, queue)
    })
  }

  #charge(scope: LimitScope, change: number): void {
    const used = this.used(scope) + change
    this.#total += change
    // Peers can invent scopes, so an idle one must cost no memory.
    if (used === 0) this.#used.delete(scope)
    else this.#used.set(scope, used)
    const queue = change < 0 ? this.#queues.get(scope) : undefined
    if (queue === undefined) return
    while (queue.waiters.size > 0) {
      const release = this.tryReserve(scope)
      if (release === undefined) return
      queue.head ??= queue.waiters.values()
      queue.head.next().value?.(release)
    }
  }
}
