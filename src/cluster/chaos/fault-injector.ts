import { setTimeout as delay } from 'node:timers/promises'
import { waitForAll } from '../node-process.ts'
import type { ChaosCluster, ChaosWorker, ChaosNode } from './chaos-cluster.ts'
import { type ChaosOptions, coordinatorFaultsOf, type PlannedFault, plannedFaults } from './plan.ts'

/** A fault that occurred: a planned one, or an unplanned node exit. */
export interface InjectedFault {
  /** since fault injection began */
  readonly atMs: number
  readonly node: string
  readonly kind: PlannedFault['kind'] | 'death'
  readonly lastsMs: number
  readonly directions?: readonly string[]
}

/** Polling interval for crashed nodes. */
const CHECK_INTERVAL_MS = 300

/**
 * Injects the seeded fault plan until the signal aborts, then reverts the active faults. Restarts nodes that crash.
 * @throws NS_E_CLUSTER if a restart fails
 */
export async function injectPlannedFaults(
  cluster: ChaosCluster,
  { seed, coordinatorKills }: ChaosOptions,
  signal: AbortSignal,
  onFault: (fault: InjectedFault) => void
): Promise<void> {
  const startedAt = performance.now()
  const report = (node: ChaosNode, { kind, lastsMs, directions = [] }: Omit<InjectedFault, 'atMs' | 'node'>): void => {
    const atMs = Math.round(performance.now() - startedAt)
    onFault({ atMs, node: node.name, kind, lastsMs, ...(directions.length > 0 && { directions }) })
  }
  const giveUp = new AbortController()
  const until = AbortSignal.any([signal, giveUp.signal])
  const injectAll = async (node: ChaosNode, faults: Iterable<PlannedFault>, inject: Injector): Promise<void> => {
    for (const fault of faults) {
      if (!(await slept(fault.waitMs, until))) return
      const end = await inject(fault)
      report(node, fault)
      await slept(fault.lastsMs, until)
      await end()
    }
  }
  const restartWhenDead = async (node: ChaosNode, restart: () => Promise<void>): Promise<void> => {
    while (await slept(CHECK_INTERVAL_MS, until)) {
      if (!(await node.isLost())) continue
      node.deaths++
      report(node, { kind: 'death', lastsMs: 0 })
      await restart()
    }
  }
  const { coordinator, workers } = cluster
  const restartCoordinator = async (): Promise<void> => await cluster.restartCoordinator()
  const activities = [
    injectAll(coordinator, coordinatorFaultsOf(seed, coordinatorKills), async () => {
      await coordinator.kill()
      return restartCoordinator
    }),
    restartWhenDead(coordinator, restartCoordinator),
    ...workers.flatMap(worker => [
      injectAll(worker.node, plannedFaults(seed, worker.node.name, worker.behaviour), injectorFor(worker)),
      restartWhenDead(worker.node, async () => await worker.node.restart())
    ])
  ]
  await waitForAll(
    activities.map(async activity => {
      await activity.catch((error: unknown) => {
        giveUp.abort()
        throw error
      })
    })
  )
}

/** Begins a fault, and returns the function that ends it. */
type Injector = (fault: PlannedFault) => Promise<() => Promise<void>>

function injectorFor(worker: ChaosWorker): Injector {
  const { node, link } = worker
  return async ({ kind, directions }) => {
    switch (kind) {
      case 'kill':
        await node.kill()
        return async () => await node.restart()
      case 'freeze':
        await node.freeze()
        return async () => await node.thaw()
      case 'partition':
        worker.partitions++
        link.partition(...directions)
        return async () => link.endPartition()
    }
  }
}

/** False if aborted. */
async function slept(ms: number, signal: AbortSignal): Promise<boolean> {
  return await delay(ms, true, { signal }).catch(() => false)
}
