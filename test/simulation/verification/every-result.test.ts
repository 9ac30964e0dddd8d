import { describe, expect, it } from 'vitest'
import { checkCoverageOf } from '../../../src/coordinator/verification/pipeline/coverage.ts'
import { newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { proveAll, simulatedJob, withConfidence } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const WITH_REFERENCE = ['wasm', 'host']
const WITHOUT_REFERENCE = ['host']
const CHUNKS = 60

function provenNetwork(seed: number, platforms: string[], workers: readonly Partial<WorkerBehaviour>[]) {
  const network = new SimulatedNetwork(seed, { platforms, unchecked: true })
  for (const [i, behaviour] of workers.entries())
    network.addWorker(`w${i}`, { network: `host ${i}`, taskMs: 100, slots: 1, ...behaviour })
  proveAll(network)
  return network
}

function run(network: SimulatedNetwork, confidence?: number, chunks = CHUNKS) {
  const record = withConfidence(simulatedJob(ID, { replicas: undefined }, 100_000_000_000n), confidence)
  network.submit(record, chunks)
  network.run(120_000)
  return record
}

const SOMETIMES_WRONG = { taskMs: 20, lies: ({ chunk }) => chunk % 10 === 9 } satisfies WorkerBehaviour

describe.each([
  ['can', WITH_REFERENCE],
  ['cannot', WITHOUT_REFERENCE]
])('a job without a confidence, whose coordinator %s run the app', (_, platforms) => {
  it.each([1, 2])('delivers no wrong result of a proven worker (seed %i)', seed => {
    const network = provenNetwork(seed, platforms, [SOMETIMES_WRONG, {}, {}, {}, {}])
    const record = run(network)
    expect(record.state).toBe('COMPLETED')
    expect(record.disputes).toBeGreaterThan(0)
    expect(network.wrong(ID)).toEqual([])
    expect(checkCoverageOf(record)).toMatchObject({ proven: 0, unverified: 0, maxWrong: 0 })
  })

  it('runs each chunk twice among proven workers, and has a receipt without audits', async () => {
    const network = provenNetwork(1, platforms, [{}, {}, {}, {}])
    const record = run(network)
    network.quiet(1000)
    expect(record).toMatchObject({ executions: 2 * CHUNKS, referenceRuns: 0, checks: { batches: 0 } })
    const { statement } = readReceipt(await receiptOf(network, ID))
    expect(statement).toMatchObject({ batches: 0, decided: CHUNKS })
  })
})

it('samples the results of proven workers if the job states a confidence', () => {
  const record = run(provenNetwork(1, WITHOUT_REFERENCE, [{}, {}, {}, {}]), 99)
  expect(checkCoverageOf(record)?.proven).toBeGreaterThan(CHUNKS / 2)
})

it('has the coordinator check a proven worker that is alone', () => {
  const network = provenNetwork(1, WITH_REFERENCE, [{ lies: ({ chunk }) => chunk === 9 }])
  expect(run(network).state).toBe('COMPLETED')
  expect(network.wrong(ID)).toEqual([])
})

it('runs nothing on a proven worker that nobody can check, and says why', () => {
  const record = run(provenNetwork(1, WITHOUT_REFERENCE, [{}]))
  expect(record).toMatchObject({ state: 'STALLED', executions: 0, reason: { code: 'TOO_FEW_WORKERS' } })
})

it("lets no worker's long record outweigh the only host that contradicts it", () => {
  const network = provenNetwork(1, WITHOUT_REFERENCE, [{ lies: true }, {}])
  network.coordinator.reputations.set('w1', newWorkerReputation('w1'))
  expect(run(network, undefined, 2)).toMatchObject({
    verified: 0,
    state: 'STALLED',
    reason: { code: 'TOO_FEW_WORKERS' }
  })
})
