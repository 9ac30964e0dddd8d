import { expect, it } from 'vitest'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { newWorkerReputation, passesOf } from '../../../src/verification/worker-reputation.ts'
import { HAS_FRESH_SEED, keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const BUDGET = 90_000_000_000n
const SELF_CHECKED = { determinism: 'self-checked', checker: 'check.wasm' } as const
const FUZZY = { determinism: 'fuzzy', comparator: 'like.wasm' } as const
type Manifest = typeof SELF_CHECKED | typeof FUZZY

function submit(net: SimulatedNetwork, manifest: Manifest, chunks: number): Job {
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: undefined }, BUDGET, manifest), chunks)
  return net.coordinator.jobs.get(ID) as Job
}

/** Adds four honest hosts and runs a job with slow, sequential result checks. */
function runWithSlowChecks(net: SimulatedNetwork, manifest: Manifest): Job {
  for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 2000, slots: 2, network: `host ${i}` })
  const handle = net.onCoordinator.bind(net)
  const checks: Parameters<typeof handle>[0][] = []
  net.onCoordinator = event => {
    if (event.kind === 'results-checked') checks.push(event)
    else handle(event)
  }
  const job = submit(net, manifest, 40)
  for (let i = 0; i < 1000 && job.record.state !== 'COMPLETED'; i++) {
    net.quiet(300)
    for (const event of checks.splice(0, 1)) handle(event)
  }
  return job
}

function prove({ coordinator, now }: SimulatedNetwork, { appClass }: Job, worker: string): void {
  coordinator.reputations.set(worker, { ...newWorkerReputation(worker), apps: { [appClass]: { passes: 20, at: now } } })
}

it.each([SELF_CHECKED, FUZZY])(
  'a fast host with unreadable results triggers few reference runs: $determinism',
  manifest => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    for (let i = 0; i < 3; i++)
      net.addWorker(`garbler${i}`, { taskMs: 50, slots: 4, garbles: true, bits: 'g', network: 'one' })
    expect(runWithSlowChecks(net, manifest).record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(net.resultChecks.filter(verdict => verdict === 'failed').length).toBeLessThan(12)
  }
)

it('an unreadable result recalls only the sibling keys without accepted results', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('veteran', { taskMs: 30_000, network: 'one' })
  net.addWorker('failer', { taskMs: 1000, slots: 2, sendsMs: 30_000, breaks: ({ ran }) => ran === 1, network: 'one' })
  net.addWorker('garbler', { taskMs: 3000, garbles: true, bits: 'g', network: 'one' })
  const job = submit(net, SELF_CHECKED, 4)
  prove(net, job, 'veteran')
  net.quiet(10_000)
  const recalled = job.chunks.flatMap(({ attempts }) => attempts).filter(({ state }) => state === 'RECALLED')
  expect(recalled.map(({ worker }) => worker)).toEqual(['failer'])
})

it('a worker that evades audits through an unreadable result loses its passes', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { unchecked: true })
  const attacker = { taskMs: 2000, garbles: true, bits: 'g', sendsMs: 50_000, network: 'one' }
  net.addWorker('liar', attacker)
  for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 2000, network: `host ${i}` })
  const job = submit(net, FUZZY, 12)
  net.quiet(4000)
  prove(net, job, 'liar')
  Object.assign(attacker, { garbles: false, lies: true, sendsMs: 500_000 })
  const passes = (): number =>
    passesOf(net.coordinator.reputations.get('liar') ?? newWorkerReputation('liar'), job.appClass, net.now)
  net.quiet(40_000)
  expect([job.live.batches.size, passes()]).toEqual([2, 20])
  net.quiet(20_000)
  expect([job.live.batches.size, passes()]).toEqual([0, 0])
  expect(net.coordinator.reputations.get('host one')?.strikes).toHaveLength(1)
})

it('a Sybil host gets few wrong results to the result checker', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  for (let i = 0; i < 12; i++) net.addWorker(`liar${i}`, { taskMs: 50, lies: true, network: 'one' })
  expect(runWithSlowChecks(net, SELF_CHECKED).record.state).toBe('COMPLETED')
  expect(net.resultChecks.filter(verdict => verdict === 'no').length).toBeLessThan(6)
})

it('a worker without passes cannot evade audits through a sibling key', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const attacker = { taskMs: 2000, lies: true, sendsMs: 500_000, network: 'one' }
  net.addWorker('garbler', { taskMs: 2000, garbles: true, bits: 'g', sendsMs: 50_000, network: 'one' })
  for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 2000, network: `host ${i}` })
  const job = submit(net, FUZZY, 30)
  net.quiet(4000)
  prove(net, job, 'liar')
  net.addWorker('liar', attacker)
  net.quiet(40_000)
  expect(job.live.batches.size).toBeGreaterThan(0)
  if (!HAS_FRESH_SEED) expect(job.live.batches.size).toBe(1)
  // As after an unreadable result in another job of the app.
  net.coordinator.reputations.set('liar', newWorkerReputation('liar'))
  net.quiet(20_000)
  expect(job.live.batches.size).toBe(0)
  expect(net.coordinator.reputations.get('host one')?.strikes).toHaveLength(1)
})

it('wrong results from a Sybil host trigger few reference runs', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  for (let i = 0; i < 12; i++) net.addWorker(`liar${i}`, { taskMs: 20, lies: true, network: 'one' })
  for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 300, slots: 4, network: `host ${i}` })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: 2 }, BUDGET), 60)
  net.run(60_000)
  const record = net.coordinator.jobs.get(ID)?.record
  expect(record?.state).toBe('COMPLETED')
  expect(net.wrong(ID)).toEqual([])
  // each disputed chunk runs twice
  expect(record?.referenceRuns).toBeLessThanOrEqual(2 * 5)
})
