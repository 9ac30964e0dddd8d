import { announcedGpus, gpuCountOf, offeredGpus, SHARE_EPSILON } from '../../model/gpu.ts'
import type { LoadSample } from '../../model/machine-load.ts'
import { parseAttempt } from '../../model/task.ts'
import type { Heartbeat } from '../../protocol/control.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'

const HISTORY_MS = 15 * 60_000
/** Bounds the history of a worker that sends heartbeats too often. */
const MIN_INTERVAL_MS = 2500

export interface MachineTask {
  readonly jobId: string
  readonly chunk: number
  readonly runningMs: number
}

export interface MachineActivity {
  /** oldest first; kept in memory only */
  readonly samples: readonly LoadSample[]
  readonly running: readonly MachineTask[]
}

/** Workers are given leases ahead of time; only those that have a slot are running. */
export function leaseCounts(worker: WorkerView | undefined): { readonly running: number; readonly queued: number } {
  if (worker === undefined) return { running: 0, queued: 0 }
  const running = Math.min(worker.inFlight.running, worker.offer?.slotsTotal || Infinity)
  return { running, queued: worker.inFlight.size - running }
}

/** The GPUs that a worker's oldest leases reserve, as far as they fit. The others wait for a device. */
export function gpusInUse({ jobs }: CoordinatorState, worker: WorkerView | undefined): number {
  if (worker?.offer === undefined || worker.offer.gpus.length === 0) return 0
  const devices = offeredGpus(worker.offer)
  let used = 0
  for (const key of [...worker.inFlight].slice(0, leaseCounts(worker).running)) {
    const needs = jobs.get(parseAttempt(key).jobId)?.needs
    const wanted = needs === undefined ? 0 : gpuCountOf(announcedGpus(needs), devices)
    if (used + wanted <= devices.length + SHARE_EPSILON) used += wanted
  }
  return used
}

export function recordLoad(worker: WorkerView, { load }: Heartbeat, now: number): void {
  const samples = (worker.loadSamples ??= [])
  if (now - (samples.at(-1)?.at ?? -Infinity) < MIN_INTERVAL_MS) return
  samples.push({ at: now, chunks: leaseCounts(worker).running, ...load })
  while ((samples[0]?.at ?? now) < now - HISTORY_MS) samples.shift()
}

export function machineActivity(worker: WorkerView | undefined, now: number): MachineActivity {
  if (worker === undefined) return { samples: [], running: [] }
  const running = [...worker.inFlight].slice(0, leaseCounts(worker).running).map(key => {
    const { jobId, chunk } = parseAttempt(key)
    return { jobId, chunk, runningMs: now - (worker.inFlight.begunAt(key) ?? now) }
  })
  return { samples: worker.loadSamples ?? [], running }
}
