import { type Attempt, hostOf } from './attempt.ts'

/** Totals of the funds held for a job's running attempts, units. Results that await comparison do not count. */
export class RunningHolds {
  readonly #attempts = new Map<Attempt, { readonly host: string; readonly price: bigint }>()
  readonly #byHost = new Map<string, { readonly count: number; readonly held: bigint }>()
  #total = 0n

  get total(): bigint {
    return this.#total
  }

  /** number of hosts with a hold */
  get hosts(): number {
    return this.#byHost.size
  }

  ofHost(host: string): bigint | undefined {
    return this.#byHost.get(host)?.held
  }

  add(attempt: Attempt): void {
    if (attempt.holdId === '') return
    this.#attempts.set(attempt, { host: hostOf(attempt), price: attempt.price })
    this.#adjust(hostOf(attempt), 1, attempt.price)
  }

  /** Returns false if the attempt was not counted. */
  delete(attempt: Attempt): boolean {
    const hold = this.#attempts.get(attempt)
    if (hold === undefined) return false
    this.#attempts.delete(attempt)
    this.#adjust(hold.host, -1, -hold.price)
    return true
  }

  #adjust(host: string, by: 1 | -1, amount: bigint): void {
    const { count = 0, held = 0n } = this.#byHost.get(host) ?? {}
    this.#total += amount
    if (count + by === 0) this.#byHost.delete(host)
    else this.#byHost.set(host, { count: count + by, held: held + amount })
  }
}
