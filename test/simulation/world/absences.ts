import type { SimulatedWorker } from './worker.ts'

/**
 * The ways in which a spare machine goes away for a while.
 * - `outage`: it goes on computing without a network
 * - `sleep`: nothing runs
 * - `pause`, `release`: its owner freezes or ends its tasks, and it stays connected
 * - `stop`: its worker is shut down in order, and started again
 */
export const ABSENCES = ['outage', 'sleep', 'pause', 'release', 'stop'] as const
export type Absence = (typeof ABSENCES)[number]

/** Time for a stopping worker to hand its checkpoints over. */
const HANDOVER_MS = 3000

export function beAbsent(worker: SimulatedWorker, how: Absence, ms: number): void {
  const { world, life } = worker
  if (!worker.alive || worker.paused) return
  world.trace.add(`${world.now} ${worker.name}: ${how} for ${ms} ms`)
  world.stats.count(`absence: ${how}`)
  if (how === 'pause' || how === 'release') {
    const command = { kind: 'pause', until: worker.now() + ms, release: how === 'release' } as const
    return worker.post({ kind: 'owner', news: { command } })
  }
  cutOff(worker, how === 'stop' ? HANDOVER_MS : 0, ms)
  if (how === 'sleep') worker.sleep(ms)
  if (how !== 'stop') return
  worker.post({ kind: 'drain', stops: true })
  world.after(HANDOVER_MS, () => {
    if (worker.life === life) worker.crash('stopped')
  })
}

function cutOff({ world, name }: SimulatedWorker, afterMs: number, ms: number): void {
  const why = `absence of event ${world.events}`
  world.after(afterMs, () => {
    if (world.calm) return
    for (const coordinator of world.coordinators) {
      world.network.block(coordinator.name, name, why)
      world.network.block(name, coordinator.name, why)
    }
  })
  world.after(afterMs + ms, () => world.network.unblock(why))
}
