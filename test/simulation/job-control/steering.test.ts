import { describe, expect, it } from 'vitest'
import { specWithSettings } from '../../../src/coordinator/job-settings.ts'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import { hasResults } from '../../../src/coordinator/kept-results.ts'
import { strike } from '../../../src/coordinator/verification/pipeline/strikes.ts'
import { formatByc } from '../../../src/model/bytechip.ts'
import type { JobSettings } from '../../../src/model/job.ts'
import { reason } from '../../../src/model/reasons.ts'
import { inputsOf, proveAll, reusableResults, simulatedJob, taskRef } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import { failedChunkRemedy } from '../../../src/coordinator/remedies.ts'
import { checkCoverageOf } from '../../../src/coordinator/verification/pipeline/coverage.ts'

const [ID, NEXT] = ['j-aaaaaaaaaaaaaaaa', 'j-bbbbbbbbbbbbbbbb']
const CHUNKS = 40
type Config = Partial<JobRecord['spec']['config']>

function started(config: Config = {}): { readonly net: SimulatedNetwork; readonly job: Job } {
  const net = new SimulatedNetwork(5, { platforms: [] })
  for (const name of ['w1', 'w2', 'w3', 'w4']) net.addWorker(name, { taskMs: 500, slots: 1 })
  proveAll(net)
  net.submit(simulatedJob(ID, { estimate: 0.5, ...config }), CHUNKS)
  net.run(60_000, ({ record }) => record.executions >= 12)
  return { net, job: net.coordinator.jobs.get(ID) as Job }
}

function update(net: SimulatedNetwork, { record }: Job, settings: JobSettings): void {
  const task = taskRef({ ...record, spec: specWithSettings(record.spec, settings) }, CHUNKS)
  net.onCoordinator({ kind: 'update', jobId: ID, update: { settings, task } })
}

describe('a running job', () => {
  it('takes new limits without losing a run, and its receipt holds', async () => {
    const { net, job } = started()
    update(net, job, { taskTimeout: 90, memoryMiB: 768 })
    net.run(60_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', strikes: 0, executions: 2 * CHUNKS })
    const receipt = await receiptOf(net, ID)
    const revisions = readReceipt(receipt).chunks.flatMap(({ by }) => by.map(({ revision }) => revision))
    expect(new Set(revisions)).toEqual(new Set([0, undefined]))
    expect(() => readReceipt(receipt.replace('"revision":0,', ''))).toThrow(/attestation/)
  })

  it('repeats, even without retries, a run that fails on a limit that was raised meanwhile', () => {
    const { net, job } = started({ replicas: 1 })
    const chunk = job.chunks.find(({ attempts }) => attempts[0]?.state === 'LEASED') ?? expect.fail()
    const { worker: peer, epoch } = chunk.attempts[0] ?? expect.fail()
    update(net, job, { taskTimeout: 90, retries: 0 })
    const attempt = { jobId: ID, chunk: chunk.index, epoch }
    const failed = { attempt, failureClass: 'app', reason: reason('TIMEOUT', 'too long'), exitCode: 0, stderrTail: '' }
    net.onCoordinator({ kind: 'message', peer, message: { failed } })
    expect(chunk).toMatchObject({ appFailures: [], excluded: [] })
    net.run(60_000)
    expect(job.record.state).toBe('COMPLETED')
  })

  it.each([
    ['--task-timeout 240', { taskTimeout: 60 }],
    ['--max-price', { taskTimeout: 3600, maxPrice: '0.001' }]
  ])('suggests %s if that limit has ended the runs of a chunk', (option, config) => {
    const { net, job } = started({ replicas: 1, ...config })
    const chunk = job.chunks.find(({ attempts }) => attempts[0]?.state === 'LEASED') ?? expect.fail()
    const { worker: peer, epoch } = chunk.attempts[0] ?? expect.fail()
    const attempt = { jobId: ID, chunk: chunk.index, epoch }
    const failed = { attempt, failureClass: 'app', reason: reason('TIMEOUT', 'too long'), exitCode: 0, stderrTail: '' }
    net.onCoordinator({ kind: 'message', peer, message: { failed } })
    expect(failedChunkRemedy(job.record, chunk, 'TIMEOUT').remedy).toContain(`nightshift job retry ${ID} ${option}`)
  })

  it('keeps to a lowered budget, and goes on with the one that it suggests', () => {
    const { net, job } = started()
    expect(() => update(net, job, { budget: '0', priority: 9 })).toThrow(
      expect.objectContaining({ code: 'NS_E_CONFIG' })
    )
    expect(job.record.spec.config.priority).toBeUndefined()
    net.onCoordinator({ kind: 'pause', jobId: ID })
    net.run(10_000)
    const budget = 2n * job.owed
    update(net, job, { budget: formatByc(budget) })
    net.onCoordinator({ kind: 'resume', jobId: ID })
    net.run(60_000)
    expect(job.record.reason?.code).toBe('BUDGET_EXHAUSTED')
    expect(net.escrow(ID) + job.record.spent).toBeLessThanOrEqual(job.record.budget)
    update(net, job, { budget: /--budget (\S+)/.exec(job.record.reason?.text ?? '')?.[1] })
    net.run(60_000)
    expect(job.record.state).toBe('COMPLETED')
  })

  it('finishes and checks what it has begun when paused, and its timeout stands still', () => {
    const { net, job } = started({ replicas: undefined, jobTimeout: 60 })
    const begun = job.freshFrom
    net.onCoordinator({ kind: 'pause', jobId: ID })
    net.run(120_000)
    expect(job.record).toMatchObject({ state: 'STALLED', reason: { code: 'JOB_PAUSED' }, verified: begun })
    net.onCoordinator({ kind: 'resume', jobId: ID })
    net.run(60_000)
    expect(job.record.state).toBe('COMPLETED')
  })
})

it('releases the results of a completed job when the disk fills, but not those of an aborted one', () => {
  const { net, job } = started()
  net.onCoordinator({ kind: 'abort', jobId: ID })
  net.onCoordinator({ kind: 'free-space', bytes: 1 })
  net.onCoordinator({ kind: 'retry', jobId: ID })
  net.run(60_000)
  expect([job.record.state, hasResults(job.record)]).toEqual(['COMPLETED', true])
  net.onCoordinator({ kind: 'free-space', bytes: 1 })
  expect(hasResults(job.record)).toBe(false)
})

describe('a job that reuses an audited one', () => {
  async function finished() {
    const { net } = started({ replicas: undefined })
    net.run(120_000)
    const { chunks, statement } = readReceipt(await receiptOf(net, ID))
    const isOfW1 = ({ by }: (typeof chunks)[number]): boolean =>
      by.some(run => statement.workers[run.worker]?.peer === 'w1')
    return { net, chunks, ofW1: chunks.filter(isOfW1).map(({ chunk }) => chunk) }
  }

  /** Returns the chunks that it ran. */
  function reuse(net: SimulatedNetwork, config: Config, meanwhile = (): void => undefined): readonly number[] {
    const record = simulatedJob(NEXT, { replicas: undefined, estimate: 0.5, ...config })
    record.spec = { ...record.spec, reuse: { job: ID, seed: record.seed } }
    const step = { jobId: NEXT, run: 1 }
    net.onCoordinator({ kind: 'submit', record })
    net.onCoordinator({ kind: 'chunks', ...step, first: 0, inputs: inputsOf(CHUNKS, 100_000) })
    const disk = new Map(net.written().map(({ key, value }) => [key, value]))
    const results = reusableResults(net.coordinator, net.coordinator.jobs.get(NEXT) as Job, net.now, key =>
      disk.get(key)
    )
    net.onCoordinator({ kind: 'reused', ...step, results })
    meanwhile()
    net.onCoordinator({ kind: 'partitioned', ...step, task: taskRef(record, CHUNKS), notReused: {} })
    net.run(120_000)
    expect(record.state).toBe('COMPLETED')
    return [...Array(CHUNKS).keys()].filter(chunk => net.executions.has(`${NEXT}/${chunk}`))
  }

  function catchW1(net: SimulatedNetwork): void {
    const incident = {
      at: net.now,
      worker: 'w1',
      jobId: ID,
      chunk: 0,
      epoch: 1,
      reason: reason('WRONG_RESULT', 'wrong')
    }
    net.onCoordinator({ kind: 'transaction', apply: turn => strike(turn, incident) })
  }

  it('checks only the rest with two replicas, and its receipt carries the earlier signatures', async () => {
    const { net, chunks } = await finished()
    const unchecked = chunks.filter(({ by }) => by.length === 1).map(({ chunk }) => chunk)
    expect(reuse(net, { replicas: 2 })).toEqual(unchecked)
    const receipt = await receiptOf(net, NEXT)
    const { reused, inputHash } = readReceipt(receipt).chunks.find(line => line.reused !== undefined) ?? expect.fail()
    expect(reused?.job).toBe(ID)
    expect(() => readReceipt(receipt.replace(inputHash, '0'.repeat(64)))).toThrow(/attestation/)
  })

  it('runs nothing if it asks for no more, and claims no more checks than were made', async () => {
    const { net } = await finished()
    expect(reuse(net, {})).toEqual([])
    const [first, second] = [ID, NEXT].map(id => checkCoverageOf((net.coordinator.jobs.get(id) as Job).record))
    expect(first?.maxWrong).toBeGreaterThan(0)
    expect(second).toEqual(first)
  })

  it.each(['before', 'after'])('runs the chunks of a worker that is caught %s they were taken over', async when => {
    const { net, ofW1 } = await finished()
    expect(ofW1).not.toEqual([])
    if (when === 'before') catchW1(net)
    expect(reuse(net, {}, when === 'after' ? () => catchW1(net) : undefined)).toEqual(ofW1)
  })
})
