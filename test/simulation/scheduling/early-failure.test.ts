import { describe, expect, it } from 'vitest'
import { earlyFailureWarning } from '../../../src/coordinator/verification/pipeline/early-failure.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const CHUNKS = 30

function start(seed: number, workers: readonly Partial<WorkerBehaviour>[], config = {}, chunks = CHUNKS) {
  const network = new SimulatedNetwork(seed, { platforms: [] })
  for (const [i, behaviour] of workers.entries())
    network.addWorker(`w${i}`, { taskMs: 5000, slots: 1, network: `192.0.2.${i + 1}`, ...behaviour })
  network.submit(simulatedJob(ID, { replicas: 1, ...config }), chunks)
  return { network, job: network.coordinator.jobs.get(ID) as Job }
}

const times = <T>(count: number, item: T): T[] => Array.from({ length: count }, () => item)

describe('a job whose first chunks fail alike', () => {
  it('says so early, tries the others once, and fails as a whole', () => {
    const { network, job } = start(1, times(3, { failsWith: 'app' }))
    for (let i = 0; i < 100 && earlyFailureWarning(job) === undefined; i++) network.run(500)
    expect(earlyFailureWarning(job)?.text).toContain(`nightshift job logs ${ID}`)
    expect(earlyFailureWarning(job)?.isUrgent).toBe(true)
    expect(job.record.executions).toBeLessThanOrEqual(9)
    network.run(3_600_000)
    expect(job.record).toMatchObject({ state: 'FAILED', failed: CHUNKS, error: { code: 'NS_E_CHUNK_FAILED' } })
    expect(job.record.error?.reasonCode).toBe('EXIT_NONZERO')
    expect(job.record.executions).toBeLessThanOrEqual(CHUNKS + 6)
  })

  it('holds few failures in memory, and still tries the chunks of a large job once', () => {
    const { network, job } = start(1, times(3, { failsWith: 'app', taskMs: 1000, slots: 4 }), {}, 600)
    for (let i = 0; i < 600 && job.record.state !== 'FAILED'; i++) {
      network.run(1000)
      expect(job.chunks.flatMap(({ attempts }) => attempts).length).toBeLessThan(150)
    }
    expect(job.record).toMatchObject({ state: 'FAILED', failed: 600 })
    expect(job.record.executions).toBeLessThan(630)
  })

  it('makes up the retries once a chunk succeeds', () => {
    const { network, job } = start(2, [{ failsWith: 'app', taskMs: 100, failures: 12 }, {}, {}])
    network.run(3_600_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: CHUNKS, failed: 0 })
  })

  it('keeps every retry if partial results count', () => {
    const { network, job } = start(3, times(3, { failsWith: 'app' }), { allowPartial: true })
    network.run(3_600_000)
    expect(job.record).toMatchObject({ state: 'FAILED', failed: CHUNKS })
    expect(job.record.executions).toBeGreaterThanOrEqual(2 * CHUNKS)
  })

  it.each([4, 5, 6, 7])('is neither failed nor called broken by a coalition that fails at once (seed %i)', seed => {
    const forgers = times(3, { failsWith: 'app', taskMs: 10, slots: 8 } as const)
    const { network, job } = start(seed, [...forgers, ...times(7, { taskMs: 20_000 })])
    for (let i = 0; i < 60; i++) {
      network.run(500)
      expect(earlyFailureWarning(job)).toBeUndefined()
    }
    network.run(3_600_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: CHUNKS, failed: 0 })
  })
})
