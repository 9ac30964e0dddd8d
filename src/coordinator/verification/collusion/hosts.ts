import { hostOf } from '../../attempt.ts'
import type { WorkerView } from '../../state.ts'

/** One worker per host. Keys are free, so a host's workers may be Sybil identities. */
export function onePerNetwork(workers: readonly WorkerView[]): readonly WorkerView[] {
  const seen = new Set<string>()
  return workers.filter(({ network }) => {
    if (network === undefined) return true
    const isFirst = !seen.has(network)
    seen.add(network)
    return isFirst
  })
}

/** Draws a worker at random, uniformly by host rather than by key. */
export function drawByHost(workers: readonly WorkerView[], chance: () => number): WorkerView | undefined {
  const hosts = onePerNetwork(workers)
  const host = hosts[Math.floor(chance() * hosts.length)]
  const similar = workers.filter(({ network }) => network !== undefined && network === host?.network)
  return similar.length < 2 ? host : similar[Math.floor(chance() * similar.length)]
}

/** Assumed maximum share of colluding hosts. */
export const COALITION = 0.3

export function independentAmong(workers: readonly WorkerView[]): number {
  return onePerNetwork(workers).length
}

const MAX_SAMPLES = 32

export class HostIndex {
  readonly #byHost = new Map<string, WorkerView[]>()
  readonly #groups: readonly (readonly WorkerView[])[]

  constructor(workers: Iterable<WorkerView>) {
    for (const worker of workers) {
      const group = this.#byHost.get(hostOf(worker))
      if (group === undefined) this.#byHost.set(hostOf(worker), [worker])
      else group.push(worker)
    }
    this.#groups = [...this.#byHost.values()]
  }

  /** Number of hosts, including these others. */
  countWith(others: readonly string[]): number {
    return this.#byHost.size + new Set(others.filter(host => !this.#byHost.has(host))).size
  }

  /**
   * Rejection sampling with the distribution of `drawByHost` over the eligible workers. Returns undefined if it finds
   * none in a few tries; the caller then scans.
   * @param eligibleOf selects among the workers of one host
   */
  sample(
    eligibleOf: (group: readonly WorkerView[]) => readonly WorkerView[],
    chance: () => number
  ): WorkerView | undefined {
    for (let tries = Math.min(MAX_SAMPLES, this.#groups.length); tries > 0; tries--) {
      const eligible = eligibleOf(this.#groups[Math.floor(chance() * this.#groups.length)] ?? [])
      if (eligible.length > 0) return eligible[Math.floor(chance() * eligible.length)]
    }
    return undefined
  }
}
