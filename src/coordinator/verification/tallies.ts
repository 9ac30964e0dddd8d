import type { Job, WorkerTally } from '../job-state.ts'

/** Fewer failures or differences can be chance. */
const MIN_INCIDENTS = 3

export function tallyOf({ live: { tallies } }: Job, worker: string): WorkerTally {
  return tallies.getOrInsertComputed(worker, () => ({ results: 0, accepted: 0, agreed: 0, differed: 0, failed: 0 }))
}

export function mostlyDiffers(tally: WorkerTally | undefined): boolean {
  return tally !== undefined && tally.differed >= MIN_INCIDENTS && tally.differed > tally.agreed
}

export function mostlyFails({ failed, results }: WorkerTally): boolean {
  return failed >= MIN_INCIDENTS && failed > MIN_INCIDENTS * results
}
