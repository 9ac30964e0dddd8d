import { describe, expect, it } from 'vitest'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { viewJob } from '../../../src/coordinator/reports/views.ts'
import { restrictionsOf } from '../../../src/coordinator/verification/restrictions.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const SAMPLED = { sampled: true }
const PLAUSIBILITY = { sampled: true, plausibility_only: true }

/** Three honest volunteers whose results all differ, and perhaps a fourth worker. */
function volunteers(odd?: WorkerBehaviour, options = {}, taskMs = 1000): SimulatedNetwork {
  const net = new SimulatedNetwork(1, options)
  for (let i = 0; i < 3; i++) net.addWorker(`honest${i}`, { taskMs, slots: 1, bits: `kind ${i}` })
  if (odd !== undefined) net.addWorker('odd', { slots: 1, bits: 'odd', ...odd })
  net.quiet(500)
  return net
}

function submit(net: SimulatedNetwork, config: object | undefined, chunks: number, areProven = false): Job {
  const manifest = { determinism: 'self-checked', checker: 'check.wasm', checker_config: config } as const
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n, manifest)
  if (areProven) proveAll(net, record)
  net.submit(record, chunks)
  return net.coordinator.jobs.get(ID) as Job
}

function run(...args: Parameters<typeof submit>): Job {
  const job = submit(...args)
  args[0].run(10_000_000)
  return job
}

/** Makes the coordinator unable to run the app, though not its checker, as when it lacks the app's GPU. */
function withoutReferenceRuns(job: Job): Job {
  job.live.isTooLargeHere = true
  return job
}

function strikesOf({ coordinator }: SimulatedNetwork): number {
  return [...coordinator.reputations.values()].flatMap(({ strikes }) => strikes).length
}

describe('a sampled checker', () => {
  it('checks every result of newcomers', () => {
    const net = volunteers()
    expect(run(net, SAMPLED, 30).record).toMatchObject({ state: 'COMPLETED', executions: 30 })
    expect(net.resultChecks).toHaveLength(30)
  })

  it('checks a sample of proven workers, and the receipt says which', async () => {
    const net = volunteers()
    const job = run(net, SAMPLED, 300, true)
    expect(job.record).toMatchObject({ state: 'COMPLETED', executions: 300, referenceRuns: 0 })
    const checks = net.resultChecks.length
    expect(checks).toBeGreaterThanOrEqual(10)
    expect(checks).toBeLessThan(30)
    const { chunks, statement } = readReceipt(await receiptOf(net, ID))
    expect(chunks.filter(({ verified }) => verified?.how === 'checked')).toHaveLength(checks)
    expect(chunks.filter(({ verified }) => verified?.how === 'batch')).toHaveLength(300 - checks)
    expect(statement.confidence.achieved).toBeGreaterThan(99)
    expect(statement.confidence.achieved).toBeLessThan(100)
    expect(viewJob(net.coordinator, job, net.now).verification.coverage).toMatchObject({ compared: checks })
  })

  it('checks every chunk that asks for it', () => {
    const net = volunteers()
    const job = submit(net, SAMPLED, 60, true)
    net.run(1000, ({ chunks }) => chunks.length > 0)
    for (const { input } of job.chunks) Object.assign(input, { mustCheck: true })
    net.run(1_000_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', executions: 60, coverage: { compared: 60 } })
  })

  it.each([undefined, { timeout: 600 }])('is not used with the settings %j', config => {
    const net = volunteers()
    expect(run(net, config, 60, true).record).toMatchObject({ state: 'COMPLETED', checks: { batches: 0 } })
    expect(net.resultChecks).toHaveLength(60)
  })

  it.each([1, 4])('runs %i checks at once on as many cores', cores => {
    const net = volunteers({ taskMs: 1000, slots: 3 })
    Object.assign(net.coordinator.config, { cores })
    const handle = net.onCoordinator.bind(net)
    net.onCoordinator = event => (event.kind === 'results-checked' ? undefined : handle(event))
    submit(net, SAMPLED, 30)
    net.quiet(10_000)
    expect(net.resultChecks).toHaveLength(cores)
  })

  describe.each([
    ['proof', SAMPLED, true],
    ['plausibility', PLAUSIBILITY, false]
  ])('as %s', (_, config, givesStrikes) => {
    it('pays nothing to a newcomer that forges, and stops giving it chunks', () => {
      const net = volunteers({ taskMs: 100, lies: true })
      expect(run(net, config, 100).record.state).toBe('COMPLETED')
      expect(net.wrong(ID)).toEqual([])
      expect(net.earned('odd')).toBe(0n)
      expect(strikesOf(net) > 0).toBe(givesStrikes)
      expect(restrictionsOf(net.coordinator, 'odd', net.now)).toHaveLength(1)
    })

    it('takes back the paid forgeries of a proven worker that is caught', () => {
      const net = volunteers(
        { taskMs: 31_000, lies: ({ ran }) => ran > 3, asksForPay: true },
        { longTaskMs: 31_000, unchecked: true },
        31_000
      )
      const job = run(net, config, 480, true)
      expect(job.record.state).toBe('COMPLETED')
      expect(job.record.checks.revoked).toBeGreaterThan(1)
      expect(net.wrong(ID)).toEqual([])
      expect(strikesOf(net) > 0).toBe(givesStrikes)
    })
  })
})

describe('a plausibility check', () => {
  it('states no confidence, in the summary or the receipt', async () => {
    const net = volunteers()
    const { verification } = viewJob(net.coordinator, run(net, PLAUSIBILITY, 200), net.now)
    expect(verification.plausibleOnly).toBe(true)
    expect(verification.achieved).toBeUndefined()
    expect(verification.coverage?.maxWrong).toBe(200)
    const { chunks, statement } = readReceipt(await receiptOf(net, ID))
    expect(statement.confidence.achieved).toBeUndefined()
    expect(chunks.filter(({ verified }) => verified?.how === 'plausible')).toHaveLength(net.resultChecks.length)
    expect(chunks.filter(({ verified }) => verified?.risk !== 1_000_000)).toEqual([])
  })

  it('does not prove a newcomer that fails now and then', () => {
    const net = volunteers({ taskMs: 1000, lies: ({ ran }) => ran % 15 === 14 })
    expect(run(net, PLAUSIBILITY, 400).record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(net.wrong(ID)).toEqual([])
  })
})

describe('a checker without a verdict, where the coordinator cannot run the app', () => {
  it('lets another worker show that the result was unreadable', () => {
    const net = volunteers({ taskMs: 100, garbles: true })
    const job = withoutReferenceRuns(submit(net, SAMPLED, 40))
    net.run(3_000_000)
    expect(net.resultChecks).toContain('failed')
    expect(job.record).toMatchObject({ state: 'COMPLETED', strikes: 0, referenceRuns: 0 })
    expect(net.earned('odd')).toBe(0n)
  })

  it('fails the job and blames no volunteer if it reads nothing', () => {
    const net = volunteers(undefined, { brokenResultChecker: true })
    const job = withoutReferenceRuns(submit(net, SAMPLED, 400, true))
    const passes = (): unknown[] => [...net.coordinator.reputations.values()].map(({ apps }) => apps)
    const before = structuredClone(passes())
    net.run(3_000_000)
    expect(job.record).toMatchObject({ state: 'FAILED', strikes: 0 })
    expect(JSON.stringify(job.record.error)).toContain('RESULT_CHECKER_FAILED')
    expect(passes()).toEqual(expect.arrayContaining(before))
    expect(passes()).toHaveLength(3)
    expect(job.record.executions).toBeLessThan(200)
  })
})
