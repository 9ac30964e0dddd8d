import type { WorkerView } from '../../coordinator/state.ts'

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

/** Number of distinct hosts among these workers. */
export function independentAmong(workers: readonly WorkerView[]): number {
  return onePerNetwork(workers).length
}
