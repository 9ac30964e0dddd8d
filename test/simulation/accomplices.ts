import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import type { JobRecord } from '../../src/coordinator/job-state.ts'
import { resultHash } from '../../src/model/files.ts'
import type { AttemptId } from '../../src/model/task.ts'
import type { SimulatedNetwork } from './network.ts'
import { fileOf } from './simulated-worker.ts'

// Shared setup for collusion attacks in which coalition "x" confirms its own wrong results.

export const ACCOMPLICES = ['x1', 'x2']

export function forgedResultHash(chunk: number): string {
  return resultHash({ exitCode: 0, files: [fileOf(chunk, true, 'x')] })
}

/** The event for a worker declining a lease. */
export function declined(peer: string, attempt: AttemptId): CoordinatorEvent {
  return { kind: 'message', peer, message: { decline: { attempt, reason: { code: 'NOT_AS_BID', text: '' } } } }
}

/** Gives the malicious workers most of the job by limiting their accomplices to one slot at first. */
export function submitToAttackers(net: SimulatedNetwork, record: JobRecord, chunkCount: number): void {
  net.quiet(300)
  for (const name of ACCOMPLICES) Object.assign(net.coordinator.workers.get(name)?.offer ?? {}, { slotsTotal: 1 })
  net.submit(record, chunkCount)
  net.quiet(100)
  for (const name of ACCOMPLICES) {
    net.onCoordinator({ kind: 'peer-down', peer: name })
    net.reconnect(name)
  }
}
