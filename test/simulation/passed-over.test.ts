import { expect, it } from 'vitest'
import { revealedAttempts } from '../../src/coordinator/attempt.ts'
import type { Job } from '../../src/coordinator/job-state.ts'
import { cut, proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'
import type { WorkerBehaviour } from './simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const CONFIG = { replicas: undefined, estimate: 2, taskTimeout: 600 }
const BUDGET = 200_000_000_000n

function addHosts(net: SimulatedNetwork, name: string, count: number, behaviour: WorkerBehaviour): void {
  for (let i = 0; i < count; i++) net.addWorker(`${name}${i}`, { ...behaviour, slots: 1, network: `${name}${i}` })
}

/** A job of one chunk, where three hosts of ten cheat and keep all but a few others busy. */
function attacked(seed: number, free: number) {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  addHosts(net, 'x', 3, { taskMs: 10, lies: true, coalition: 'x', priceLevel: 1 })
  addHosts(net, 'free', free, { taskMs: 2000 })
  addHosts(net, 'busy', 7 - free, { taskMs: 300_000, claimsMs: 2000 })
  proveAll(net)
  net.quiet(100)
  const record = simulatedJob(ID, CONFIG, BUDGET)
  net.submit(record, 1)
  // as in the middle of a job: all have shown how long a chunk takes
  for (const host of net.workers.keys()) net.coordinator.jobs.get(ID)?.hostMs.set(host, 100)
  return { net, record }
}

function endsWrong(seed: number, free: number): boolean {
  const { net, record } = attacked(seed, free)
  net.run(40_000)
  return record.state === 'COMPLETED' && net.wrong(ID).length > 0
}

it.each([0, 1])('liars that keep all but %i of the others busy do not check themselves more than by lot', free => {
  const seeds = Array.from({ length: 30 }, (_, i) => i + 1)
  // the first lot falls on an accomplice in two jobs of nine
  expect(seeds.filter(seed => endsWrong(seed, free)).length).toBeLessThanOrEqual(9)
})

it('hosts that were passed over are not forgotten in a break, after which the liars are back first', () => {
  const { net, record } = attacked(1, 0)
  const isChecked = ({ chunks: [chunk] }: Job): boolean => chunk !== undefined && revealedAttempts(chunk).length > 1
  net.run(40_000, isChecked)
  const bringBack = cut(net, [...net.workers.keys()])
  net.run(2000)
  bringBack(['x0', 'x1', 'x2'])
  net.run(25_000)
  expect([net.wrong(ID), record.reason?.code]).toEqual([[], 'TOO_FEW_WORKERS'])
})

it('an honest job does not pay for busy hosts while half of the hosts deliver', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  addHosts(net, 'free', 10, { taskMs: 2000 })
  addHosts(net, 'busy', 10, { taskMs: 30_000, claimsMs: 2000 })
  net.quiet(100)
  const record = simulatedJob(ID, CONFIG, BUDGET)
  net.submit(record, 60)
  net.run(600_000)
  expect(record.state).toEqual('COMPLETED')
  // five runs for each chunk of twenty newcomers, and a few copies
  expect(record.executions).toBeLessThan(6 * 60)
})

it('nor when the liars keep the others busy only until their accomplice has the check', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { ...CONFIG, estimate: 1 }, BUDGET)
  const chunksOf = () => net.coordinator.jobs.get(ID)?.chunks ?? []
  let heldUp: (() => void)[] | undefined
  const madeUp = new Set<number>()
  const makesUp = ({ chunk }: { chunk: number }): boolean =>
    heldUp !== undefined && chunksOf()[chunk]?.attempts.length === 1 && madeUp.add(chunk).has(chunk)
  const liar = { slots: 1, coalition: 'x' }
  net.addWorker('x0', { ...liar, taskMs: () => (heldUp === undefined ? 1000 : 50), network: 'x0', lies: makesUp })
  net.addWorker('x1', { ...liar, taskMs: 1000, slots: 8, network: 'x1', lies: ({ chunk }) => madeUp.has(chunk) })
  addHosts(net, 'w', 8, { taskMs: 1000 })
  proveAll(net, record)
  const handle = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    if (heldUp === undefined || !name.startsWith('w') || event.kind !== 'task-done') handle(name, event)
    else heldUp.push(() => handle(name, event))
  }
  net.quiet(500)
  net.submit(record, 60)
  net.quiet(1500)
  const waiting: (() => void)[] = (heldUp = [])
  net.run(200_000, () => [...madeUp].some(index => chunksOf()[index]?.attempts.some(({ isCheck }) => isCheck)))
  heldUp = undefined
  for (const finish of waiting) finish()
  net.run(200_000)
  expect([record.state, madeUp.size > 0, net.wrong(ID).length]).toEqual(['COMPLETED', true, 0])
})
