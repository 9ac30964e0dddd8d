import type { CommandTask, JobMachine } from './task.ts'

// When to stop waiting for a machine that is unreachable or paused, and start its commands elsewhere too.

/** After this time an unreachable machine counts as lost. What it brings back later is still adopted. */
export const MAX_AWAY_MS = 40 * 60_000
/** A reconnection takes a few seconds. */
const MIN_AWAY_MS = 5000
const MIN_PAUSED_MS = 60_000
/** While other commands wait, a copy delays one of them. It may cost a tenth of the time waited so far. */
const BUSY_FACTOR = 10
/** A second run repeats a command's outside effects, so it waits out a reboot or a change of network. */
const MIN_AWAY_AFTER_EFFECT_MS = 120_000

export function isLost({ awaySince, offer }: JobMachine, now: number): boolean {
  return awaySince !== undefined && (now - awaySince >= MAX_AWAY_MS || now >= (offer.freeUntil ?? Infinity))
}

/**
 * Whether a copy is expected to finish before the original. The best estimate for the rest of an absence is its length
 * so far, so a copy wins once the absence has lasted as long as the copy would take.
 *
 * A command that has acted outside is not copied to gain time, but only when its machine must be taken for lost.
 * @param typicalMs the run time of the job's commands, if any has finished
 * @param hasIdleSlot the copy would delay no other command
 */
export function isCopySooner(
  machine: JobMachine,
  task: CommandTask,
  { now, typicalMs, hasIdleSlot }: { now: number; typicalMs: number | undefined; hasIdleSlot: boolean }
): boolean {
  const isAway = machine.awaySince !== undefined
  const since = machine.awaySince ?? machine.suspendedAt
  if (since === undefined || !(isAway || hasIdleSlot)) return false
  const { startedAt, savedAt } = machine.runOf(task)
  const ranMs = Math.max(0, since - startedAt)
  // without a sample, a command is on average half done
  const totalMs = typicalMs === undefined ? 2 * ranMs : Math.max(typicalMs, ranMs)
  const copyMs = totalMs - (savedAt - startedAt)
  if (task.actingOn === machine)
    return isAway && now - since >= Math.max(MIN_AWAY_AFTER_EFFECT_MS, copyMs * BUSY_FACTOR)
  const patienceMs = Math.min(MAX_AWAY_MS, hasIdleSlot ? copyMs : copyMs * BUSY_FACTOR)
  return now - since >= Math.max(isAway ? MIN_AWAY_MS : MIN_PAUSED_MS, patienceMs)
}
