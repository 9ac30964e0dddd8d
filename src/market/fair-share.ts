/**
 * Equal shares by max-min fairness. Each gets an equal share, or less if it wants less; the others share the rest
 * equally.
 * @param wants slots each could use now
 */
export function equalShares(slots: number, wants: ReadonlyMap<string, number>): ReadonlyMap<string, number> {
  const shares = new Map([...wants.keys()].map(key => [key, 0]))
  let left = slots
  for (;;) {
    const hungry = [...wants].filter(([key, wanted]) => (shares.get(key) ?? 0) < wanted)
    if (hungry.length === 0 || left <= 0) return shares
    const each = Math.max(1, Math.floor(left / hungry.length))
    for (const [key, wanted] of hungry) {
      const more = Math.min(each, wanted - (shares.get(key) ?? 0), left)
      shares.set(key, (shares.get(key) ?? 0) + more)
      left -= more
    }
  }
}

interface Account {
  /** machine time it got, on the common clock, milliseconds */
  served: number
  /** smoothed length of its runs; undefined until the first has ended */
  runMs?: number
}

/** Weight of the newest run. */
const SMOOTHING = 0.2

/**
 * Start-time fair queueing (Goyal, Vin, Cheng 1996) of a machine's time: the one that got least comes next. A run is
 * charged with its expected length when it begins, and corrected when it ends. Nobody stays behind the clock, so that
 * time cannot be saved up: neither in a pause, nor by a run that never gets going while others move the clock on.
 */
export class FairQueue {
  readonly #accounts = new Map<string, Account>()
  #clock = 0

  /** @param active those with something to run; the others are forgotten once the clock has passed them */
  attend(active: ReadonlySet<string>): void {
    for (const [key, account] of this.#accounts) {
      if (account.served > this.#clock) continue
      if (active.has(key)) account.served = this.#clock
      else this.#accounts.delete(key)
    }
  }

  /**
   * The waiting one that got least time, the first of several with the same; undefined when none waits.
   */
  next(waiting: Iterable<string>): string | undefined {
    let first: string | undefined
    let least = Infinity
    for (const key of waiting) {
      const { served } = this.#account(key)
      if (served >= least) continue
      first = key
      least = served
    }
    return first
  }

  /** How much more time one got than another, milliseconds. */
  leadMs(key: string, other: string): number {
    return this.#account(key).served - this.#account(other).served
  }

  /** Begins a run. Returns its charge in milliseconds. */
  begin(key: string): number {
    const account = this.#account(key)
    const charge = this.runMs(key)
    this.#clock = Math.max(this.#clock, account.served)
    account.served += charge
    return charge
  }

  /**
   * Ends a run, and corrects its charge.
   * @param besideMs time of further slots that it took, which says nothing of the length of the next
   */
  end(key: string, charged: number, ranMs: number, besideMs = 0): void {
    const account = this.#account(key)
    account.served += ranMs + besideMs - charged
    account.runMs = account.runMs === undefined ? ranMs : account.runMs + SMOOTHING * (ranMs - account.runMs)
  }

  /** Charges time that is of no run. It gives none back. */
  charge(key: string, ms: number): void {
    if (ms > 0) this.#account(key).served += ms
  }

  /** Expected length of its next run; before its first one has ended, the average of the others. */
  runMs(key: string): number {
    const own = this.#accounts.get(key)?.runMs
    if (own !== undefined) return Math.max(1, own)
    const others = [...this.#accounts.values()].map(({ runMs }) => runMs).filter(runMs => runMs !== undefined)
    if (others.length === 0) return UNKNOWN_MS
    return Math.min(MOST_GUESSED_MS, Math.max(1, others.reduce((sum, runMs) => sum + runMs, 0) / others.length))
  }

  #account(key: string): Account {
    const account = this.#accounts.get(key) ?? { served: this.#clock }
    this.#accounts.set(key, account)
    return account
  }
}

/** The charge before any run has ended. */
const UNKNOWN_MS = 100
/** A stranger can make a run of its own last for days at no cost, and a run that is recalled keeps its charge. */
const MOST_GUESSED_MS = 60_000
