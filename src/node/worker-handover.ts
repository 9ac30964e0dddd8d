import { setTimeout as delay } from 'node:timers/promises'
import { deadline } from '../util/deadline.ts'
import { owesResults } from '../worker/availability.ts'
import { owesCheckpoints } from '../worker/checkpoints.ts'
import type { WorkerState } from '../worker/state.ts'
import { systemClock } from './system-services.ts'
import { HANDOVER_MS, type WorkerOptions } from './worker-options.ts'

const POLL_MS = 20
const CHECKPOINT_HANDOVER_MS = 20_000
/** How far that may reach into the end of an ephemeral worker's lifetime, which is reserved for its shutdown. */
const EPHEMERAL_OVERTIME_MS = 7000

/** The last step of a drain: waits a while for coordinators to collect the worker's results and checkpoints. */
export async function handOver(
  state: WorkerState,
  { ephemeral }: WorkerOptions,
  tick: () => Promise<void>,
  hurry: AbortSignal
): Promise<void> {
  const lifeLeftMs = (ephemeral?.workUntil ?? Infinity) + EPHEMERAL_OVERTIME_MS - systemClock.date()
  const forResults = deadline(HANDOVER_MS, hurry)
  const forCheckpoints = deadline(Math.max(0, Math.min(CHECKPOINT_HANDOVER_MS, lifeLeftMs)), hurry)
  do {
    await tick()
    await delay(POLL_MS)
  } while ((owesResults(state) && !forResults.aborted) || (owesCheckpoints(state) && !forCheckpoints.aborted))
}
