import { proveAll } from './jobs.ts'
import type { SimulatedNetwork } from './network.ts'

/** Connects single-slot workers on separate hosts: own ones, or untrusted ones that are already proven. */
export function addPool(net: SimulatedNetwork, size: number, kind: 'own' | 'untrusted', meanTaskMs: number): void {
  for (let i = 0; i < size; i++) {
    const peer = `w${i}`
    if (kind === 'own') net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
    const taskMs = Math.round(meanTaskMs * (0.8 + 0.4 * net.random.fraction()))
    net.addWorker(peer, { taskMs, slots: 1, network: `host${i}` })
  }
  if (kind === 'untrusted') proveAll(net)
  net.quiet(100)
}
