import { describe, expect, it } from 'vitest'
import type { CoordinatorEvent, ResultsChecked } from '../../../src/coordinator/events.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const BUDGET = 90_000_000_000n

/** Runs a job on five proven workers, one of which forges every second chunk that it starts. */
function expectNoWrongResults(net: SimulatedNetwork, record: JobRecord): void {
  const apps = { [appClass(record.spec.app)]: { passes: 20, at: net.now } }
  for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 100, slots: 1 })
  net.addWorker('liar', { taskMs: 100, slots: 4, lies: ({ epoch, ran }) => epoch === 1 && ran % 2 === 0 })
  for (const name of net.workers.keys())
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 20, apps })
  net.quiet(500)
  net.submit(record, 60)
  net.run(600_000)
  expect(net.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
  expect(net.wrong(ID)).toEqual([])
}

describe('an audit that fails without a strike lets no wrong result of its batch pass', () => {
  it.each<[string, Partial<ResultsChecked>]>([
    ['when the comparator cannot read the wrong results', { verdict: 'failed' }],
    ['when the worker withholds files from the comparator', { verdict: undefined, unavailableAt: ['liar'] }]
  ])('%s', (_, instead) => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    const handle = net.onCoordinator.bind(net)
    net.onCoordinator = event => {
      handle(event.kind === 'results-checked' && event.verdict === 'no' ? { ...event, ...instead } : event)
    }
    const manifest = { determinism: 'fuzzy', comparator: 'like.wasm' } as const
    expectNoWrongResults(net, simulatedJob(ID, { replicas: undefined }, BUDGET, manifest))
  })

  it('when accomplices contradict each other to shift the blame to the app', () => {
    const record = simulatedJob(ID, { replicas: undefined }, BUDGET)
    const checks = { ...record.checks, comparisons: 20, disagreements: 10 }
    expectNoWrongResults(new SimulatedNetwork(1, { unchecked: true }), { ...record, checks })
  })
})

it('rechecks unpaid results after a failed audit without a strike and pays the correct ones', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined }, BUDGET)
  const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
  for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 2000, slots: 1 })
  net.addWorker('liar', { taskMs: 2000, slots: 1, lies: ({ ran }) => ran === 3 || ran > 20 })
  for (const name of net.workers.keys())
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 100, apps })
  net.quiet(500)
  net.submit({ ...record, checks: { ...record.checks, comparisons: 20, disagreements: 20 } }, 120)
  net.run(45_000)
  expect(net.wrong(ID)).toHaveLength(1)
  net.run(600_000)
  expect(net.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', strikes: 0, checks: { revoked: 0 } })
  expect(net.wrong(ID)).toEqual([])
})

it('the files of a revoked result do not satisfy the fetch of its replacement', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined }, BUDGET)
  const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
  const add = (name: string, behaviour: WorkerBehaviour): void => {
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 100, apps })
    net.addWorker(name, behaviour)
  }
  const handle = net.onCoordinator.bind(net)
  const fetches: CoordinatorEvent[] = []
  net.onCoordinator = event => {
    if (event.kind === 'results-stored' && event.chunk === 0) fetches.push(event)
    else handle(event)
  }
  let isCaught = false
  add('liar', { taskMs: 100, slots: 8, lies: ({ chunk }) => chunk === 0 || isCaught })
  net.quiet(500)
  net.submit(record, 8)
  net.run(10_000)
  expect(net.wrong(ID)).toEqual([0])
  // It uploads slowly and provokes a strike meanwhile.
  isCaught = true
  net.submit(simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: undefined }, BUDGET), 1)
  net.run(50)
  add('accomplice', { taskMs: 100, slots: 8 })
  net.run(20_000)
  expect(fetches).toHaveLength(2)
  handle(fetches[0] as CoordinatorEvent)
  net.run(1000)
  expect(record.state).not.toBe('COMPLETED')
  handle(fetches[1] as CoordinatorEvent)
  net.run(1000)
  expect(record.state).toBe('COMPLETED')
})
