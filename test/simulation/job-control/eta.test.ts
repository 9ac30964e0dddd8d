import { describe, expect, it } from 'vitest'
import { newJob } from '../../../src/coordinator/jobs.ts'
import { planOf } from '../../../src/coordinator/reports/plan.ts'
import { viewJob } from '../../../src/coordinator/reports/views.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const FIRST = 'j-aaaaaaaaaaaaaaaa'
const SECOND = 'j-bbbbbbbbbbbbbbbb'
const TASK_MS = 4000
const CONFIG = { replicas: 1, estimate: undefined }

function networkOfFive(): SimulatedNetwork {
  const network = new SimulatedNetwork(3, { unchecked: true })
  for (let i = 1; i <= 5; i++) network.addWorker(`w${i}`, { taskMs: TASK_MS, slots: 1 })
  network.quiet(1000)
  return network
}

/** Samples a job's ETA every second, with the actual remaining time. */
function sampleEtas(
  network: SimulatedNetwork,
  id: string
): readonly { readonly said?: number; readonly was: number }[] {
  const said: { at: number; etaMs?: number }[] = []
  for (;;) {
    const job = network.coordinator.jobs.get(id)
    if (job === undefined) throw new Error('there is no job')
    const { etaMs, endedAt } = viewJob(network.coordinator, job, network.now)
    if (endedAt !== undefined)
      return said.map(({ at, etaMs: ms }) => ({ ...(ms === undefined ? {} : { said: ms }), was: endedAt - at }))
    said.push({ at: network.now, ...(etaMs === undefined ? {} : { etaMs }) })
    network.quiet(1000)
  }
}

describe('the job ETA', () => {
  it('is unknown before the first measurement, then within a tenth and never rising', () => {
    const network = networkOfFive()
    network.submit(simulatedJob(FIRST, CONFIG), 150)
    const all = sampleEtas(network, FIRST)
    const known = all.filter(({ said }) => said !== undefined)
    expect(all.slice(0, 4).every(({ said }) => said === undefined)).toBe(true)
    expect(all.length - known.length).toBeLessThan(7)
    // The ETA is rounded to 10 s, or to minutes when longer.
    for (const { said = 0, was } of known) {
      expect(said - was).toBeGreaterThan(-0.1 * was - 2000)
      expect(said - was).toBeLessThan(0.1 * was + (was > 58_000 ? 62_000 : 12_000))
    }
    const rises = known.filter(({ said = 0 }, i) => said > (known[i - 1]?.said ?? Infinity))
    expect(rises).toEqual([])
  })

  it('accounts for higher-priority jobs', () => {
    const network = networkOfFive()
    network.submit(simulatedJob(FIRST, CONFIG), 100)
    network.quiet(5000)
    network.submit(simulatedJob(SECOND, { ...CONFIG, priority: 1 }), 50)
    network.quiet(5000)
    const [first] = sampleEtas(network, FIRST)
    expect(first?.said).toBeGreaterThanOrEqual(0.9 * (first?.was ?? 0))
    expect(first?.said).toBeLessThanOrEqual((first?.was ?? 0) + 61_000)
  })

  it('is planned from earlier runs of the app and unknown without them', () => {
    const network = networkOfFive()
    const plan = () =>
      planOf(
        network.coordinator,
        newJob(simulatedJob(SECOND, CONFIG)),
        { count: 50, inputBytes: 1000, exact: true },
        network.now
      )
    expect(plan()).toMatchObject({ placed: true, chunk: { source: 'unknown', earlierJobs: 0 } })
    expect(plan().eta).toBeUndefined()
    network.submit(simulatedJob(FIRST, CONFIG), 3)
    network.run(60_000)
    const { chunk, eta } = plan()
    expect(chunk).toEqual({ source: 'measured', earlierJobs: 1, medianMs: TASK_MS, p90Ms: TASK_MS })
    expect(eta?.p50Ms).toBeGreaterThan(35_000)
    expect(eta?.p50Ms).toBeLessThan(50_000)
  })
})
