import type { WorkerView } from '../../coordinator/state.ts'

/** One worker of each host network: keys cost nothing, so that those of one host may all be of one owner. */
export function onePerNetwork(workers: readonly WorkerView[]): readonly WorkerView[] {
  const seen = new Set<string>()
  return workers.filter(({ network }) => {
    if (network === undefined) return true
    const isFirst = !seen.has(network)
    seen.add(network)
    return isFirst
  })
}

/** Draws one of these workers by lot. Each host has one lot, however many keys it has. */
export function drawByHost(workers: readonly WorkerView[], chance: () => number): WorkerView | undefined {
  const hosts = onePerNetwork(workers)
  const host = hosts[Math.floor(chance() * hosts.length)]
  const alike = workers.filter(({ network }) => network !== undefined && network === host?.network)
  return alike.length < 2 ? host : alike[Math.floor(chance() * alike.length)]
}

/** Largest share of the hosts that may cheat together. */
export const COALITION = 0.3

/** How many of these workers can check each other. */
export function independentAmong(workers: readonly WorkerView[]): number {
  return onePerNetwork(workers).length
}
