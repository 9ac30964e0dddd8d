/**
 * Weighted max-min fair allocation of slots.
 * @param wants current demand, by key
 */
export function fairShares(
  slots: number,
  wants: ReadonlyMap<string, number>,
  weightOf: (key: string) => number = () => 1
): ReadonlyMap<string, number> {
  const shares = new Map([...wants.keys()].map(key => [key, 0]))
  let left = slots
  for (;;) {
    const unsatisfied = [...wants].filter(([key, wanted]) => (shares.get(key) ?? 0) < wanted)
    if (unsatisfied.length === 0 || left <= 0) return shares
    const [round, weights] = [left, unsatisfied.reduce((sum, [key]) => sum + weightOf(key), 0)]
    for (const [key, wanted] of unsatisfied) {
      const due = Math.max(1, Math.floor((round * weightOf(key)) / weights))
      const more = Math.min(due, wanted - (shares.get(key) ?? 0), left)
      shares.set(key, (shares.get(key) ?? 0) + more)
      left -= more
    }
  }
}

interface Account {
  /** machine time received divided by its weight, in virtual milliseconds */
  served: number
  /** smoothed length of its runs; undefined until the first has ended */
  runMs?: number
}

/** Weight of the newest run. */
const SMOOTHING = 0.2

/**
 * Start-time fair queueing (Goyal, Vin, Cheng 1996) of machine time: the least-served key goes next. A run is charged
 * its expected duration up front and corrected when it ends. No key lags the virtual clock, so credit cannot be banked
 * by idling or by a run that never starts.
 */
export class FairQueue {
  readonly #accounts = new Map<string, Account>()
  #clock = 0
  #active: ReadonlySet<string> = new Set()
  readonly #weightOf: (key: string) => number

  constructor(weightOf: (key: string) => number = () => 1) {
    this.#weightOf = weightOf
  }

  /** @param active keys with work; the others are dropped once the virtual clock passes them */
  setActive(active: ReadonlySet<string>): void {
    this.#active = active
    for (const [key, account] of this.#accounts) {
      if (account.served > this.#clock) continue
      if (active.has(key)) account.served = this.#clock
      else this.#accounts.delete(key)
    }
  }

  /** The least-served waiting key, the first on a tie. */
  next(waiting: Iterable<string>): string | undefined {
    let first: string | undefined
    let min = Infinity
    for (const key of waiting) {
      const { served } = this.#account(key)
      if (served >= min) continue
      first = key
      min = served
    }
    return first
  }

  /** How much more service `key` has received than `other`. */
  leadMs(key: string, other: string): number {
    return this.#account(key).served - this.#account(other).served
  }

  /** The machine time that active keys of other weights are due before this one. */
  weightedWaitMs(key: string): number {
    const served = (of: string): number => this.#accounts.get(of)?.served ?? this.#clock
    let waitMs = 0
    for (const other of this.#active) {
      const weight = this.#weightOf(other)
      if (weight !== this.#weightOf(key)) waitMs += weight * Math.max(0, served(key) - served(other))
    }
    return waitMs
  }

  /** Begins a run. Returns its charge in milliseconds. */
  begin(key: string): number {
    const account = this.#account(key)
    const charge = this.runMs(key)
    this.#clock = Math.max(this.#clock, account.served)
    account.served += charge / this.#weightOf(key)
    return charge
  }

  /**
   * Ends a run and corrects its charge.
   * @param extraSlotMs time on additional slots; charged, but excluded from the duration estimate
   */
  end(key: string, charged: number, ranMs: number, extraSlotMs = 0): void {
    const account = this.#account(key)
    account.served += (ranMs + extraSlotMs - charged) / this.#weightOf(key)
    account.runMs = account.runMs === undefined ? ranMs : account.runMs + SMOOTHING * (ranMs - account.runMs)
  }

  /** Charges time outside any run. Ignores negative amounts. */
  charge(key: string, ms: number): void {
    if (ms > 0) this.#account(key).served += ms / this.#weightOf(key)
  }

  /** Expected duration of a key's next run; the mean of the others until it has finished one. */
  runMs(key: string): number {
    const own = this.#accounts.get(key)?.runMs
    if (own !== undefined) return Math.max(1, own)
    const others = [...this.#accounts.values()].map(({ runMs }) => runMs).filter(runMs => runMs !== undefined)
    if (others.length === 0) return DEFAULT_RUN_MS
    return Math.min(MAX_GUESSED_MS, Math.max(1, others.reduce((sum, runMs) => sum + runMs, 0) / others.length))
  }

  #account(key: string): Account {
    const account = this.#accounts.get(key) ?? { served: this.#clock }
    this.#accounts.set(key, account)
    return account
  }
}

/** The charge before any run has ended. */
const DEFAULT_RUN_MS = 100
/**
 * Caps that guess: an untrusted peer can stretch its own runs to days for free, and a recalled run keeps its charge.
 */
const MAX_GUESSED_MS = 60_000
