import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { proveAll, simulatedJob, withConfidence } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { Manifest } from '../../../src/model/block.ts'

// What verification costs among honest volunteers, in runs per chunk.

const JOB = 'j-aaaaaaaaaaaaaaaa'
export const LAB_FUNDS = 10n ** 17n

/** Four in five volunteers leave after 15 tasks, and the others after 300. */
export function tasksBeforeLeaving(arrival: number): number {
  return arrival % 5 === 0 ? 300 : 15
}

export function labNetwork(
  seed: number,
  taskMs: number,
  options: ConstructorParameters<typeof SimulatedNetwork>[1] = {}
): SimulatedNetwork {
  const network = new SimulatedNetwork(seed, { unchecked: true, longTaskMs: taskMs, ...options })
  network.onCoordinator({ kind: 'top-up', user: 'local', amount: LAB_FUNDS })
  return network
}

/** A job with `--confidence 99`, whose timeout leaves room for slow machines. */
export function labJob(id: string, taskMs: number, manifest: Partial<Manifest> = {}): JobRecord {
  const config = { replicas: undefined, taskTimeout: Math.max(600, (4 * taskMs) / 1000), estimate: taskMs / 1000 }
  return { ...simulatedJob(id, config, LAB_FUNDS / 100n, manifest), seed: id }
}

export interface CostedJob {
  readonly seed: number
  readonly taskMs: number
  readonly chunks: number
  /** undefined for the default, which checks every result */
  readonly confidence: number | undefined
}

function runsPerChunk(network: SimulatedNetwork, { seed, taskMs, chunks, confidence }: CostedJob): number {
  network.submit({ ...withConfidence(labJob(JOB, taskMs), confidence), seed: String(seed) }, chunks)
  network.run(chunks * taskMs)
  const record = network.coordinator.jobs.get(JOB)?.record
  if (record?.state !== 'COMPLETED') throw new Error(`the job is ${record?.state}: ${record?.reason?.text}`)
  return record.executions / chunks
}

/** Ten proven volunteers with one slot each. */
export function costAmongProven(job: CostedJob): number {
  const { seed, taskMs } = job
  const network = labNetwork(seed, taskMs)
  for (let i = 0; i < 10; i++) network.addWorker(`v${i}`, { taskMs, slots: 1, isLender: true, network: `host ${i}` })
  proveAll(network)
  return runsPerChunk(network, job)
}

/** Thirty volunteers, of whom each is replaced by a newcomer when it leaves. */
export function costWithNewcomers(job: CostedJob): number {
  const { seed, taskMs } = job
  const network = labNetwork(seed, taskMs)
  let arrivals = 0
  const arrive = (): void => {
    const arrival = arrivals++
    const name = `v${arrival}`
    network.addWorker(name, { taskMs, slots: 1, isLender: true, network: `host ${arrival}` })
    network.schedule(network.now + tasksBeforeLeaving(arrival) * taskMs, () => {
      network.kill(name)
      network.workers.delete(name)
      arrive()
    })
  }
  for (let i = 0; i < 30; i++) arrive()
  return runsPerChunk(network, job)
}
