// Constants shared by the checkpoints of apps, commands and Python calls.

/** A task that exits with this code asks to be saved and started again. HTCondor's users know it. */
export const CHECKPOINT_EXIT_CODE = 85

export const DEFAULT_CHECKPOINT_INTERVAL_MS = 300_000
export const MIN_CHECKPOINT_INTERVAL_MS = 1000

/** From the SIGTERM of a planned stop to the kill. */
const CHECKPOINT_GRACE_MS = 10_000
/** The same on an ephemeral worker, whose allocation is about to end. */
const EPHEMERAL_CHECKPOINT_GRACE_MS = 3000

/** How long a task may save its state on a worker with these settings. */
export function checkpointGraceMs({ ephemeral }: { readonly ephemeral?: object | undefined }): number {
  return ephemeral === undefined ? CHECKPOINT_GRACE_MS : EPHEMERAL_CHECKPOINT_GRACE_MS
}

/** How long a worker keeps results and checkpoints for a coordinator that it cannot reach. */
export const OFFLINE_HOLD_MS = 24 * 3600 * 1000

export interface CheckpointSettings {
  readonly intervalMs: number
  readonly maxBytes: number
}
