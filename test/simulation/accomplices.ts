import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import type { JobRecord } from '../../src/coordinator/job-state.ts'
import { resultHash } from '../../src/model/files.ts'
import type { AttemptId } from '../../src/model/task.ts'
import type { SimulatedNetwork } from './network.ts'
import { fileOf } from './simulated-worker.ts'

// What the plots have in common in which the coalition "x" confirms its own lies.

export const ACCOMPLICES = ['x1', 'x2']

export function lieOf(chunk: number): string {
  return resultHash({ exitCode: 0, files: [fileOf(chunk, true, 'x')] })
}

/** A worker gives a lease back. */
export function declined(peer: string, attempt: AttemptId): CoordinatorEvent {
  return { kind: 'message', peer, message: { decline: { attempt, reason: { code: 'NOT_AS_BID', text: '' } } } }
}

/** The liars take most of the job, as their accomplices offer all their slots only after that. */
export function submitToLiars(net: SimulatedNetwork, record: JobRecord, chunkCount: number): void {
  net.quiet(300)
  for (const name of ACCOMPLICES) Object.assign(net.coordinator.workers.get(name)?.offer ?? {}, { slotsTotal: 1 })
  net.submit(record, chunkCount)
  net.quiet(100)
  for (const name of ACCOMPLICES) {
    net.onCoordinator({ kind: 'peer-down', peer: name })
    net.reconnect(name)
  }
}
