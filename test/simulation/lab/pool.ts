import { BATCHES, CHUNKS } from '../../../src/coordinator/tables.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { proveAll } from '../jobs.ts'
import type { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'
import { labJob, labNetwork } from './costs.ts'

export const JOB = 'j-aaaaaaaaaaaaaaaa'
export const MINUTE = 60_000
export const HOUR = 60 * MINUTE

type Options = NonNullable<Parameters<typeof labNetwork>[2]>

/** Proven volunteers v0, v1, … with one slot each, and a job that is not submitted yet. */
export function provenPool(
  taskMs: number,
  volunteers: readonly Partial<WorkerBehaviour>[],
  options: Options & { readonly seed?: number } = {}
): { readonly network: SimulatedNetwork; readonly record: JobRecord } {
  const network = labNetwork(options.seed ?? 1, taskMs, options)
  for (const [i, behaviour] of volunteers.entries()) addVolunteer(network, `v${i}`, { taskMs, ...behaviour })
  proveAll(network)
  return { network, record: labJob(JOB, taskMs) }
}

export function addVolunteer(network: SimulatedNetwork, name: string, behaviour: WorkerBehaviour): void {
  network.addWorker(name, { slots: 1, isLender: true, network: `host of ${name}`, ...behaviour })
}

export function alike(count: number, behaviour: Partial<WorkerBehaviour> = {}): Partial<WorkerBehaviour>[] {
  return Array.from({ length: count }, () => behaviour)
}

function storedBelow(network: SimulatedNetwork, firstKey: string): readonly string[] {
  const prefix = firstKey.slice(0, firstKey.lastIndexOf('/') + 1)
  return network.written().flatMap(({ key, value = '' }) => (key.startsWith(prefix) ? value : []))
}

export function storedChunks(network: SimulatedNetwork, jobId = JOB) {
  return storedBelow(network, CHUNKS.key([jobId, 0])).map(text => CHUNKS.decode(text))
}

export function storedBatches(network: SimulatedNetwork, jobId = JOB) {
  return storedBelow(network, BATCHES.key([jobId, '1'])).map(text => BATCHES.decode(text))
}
