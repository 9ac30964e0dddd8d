import { expect, it } from 'vitest'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { reason } from '../../../src/model/reasons.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { failure } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Ten hosts and no reference runs. `failing` hosts report app failures, and one has a bad connection. */
function sabotaged(failing: number, trusted: readonly string[]): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { platforms: [], trusted, unchecked: true })
  for (let i = 0; i < 9; i++) {
    const how = i < failing ? ({ taskMs: 1, slots: 8, failsWith: 'app' } as const) : { taskMs: 1000, slots: 1 }
    net.addWorker(`w${i}`, { network: `w${i}`, ...how })
  }
  net.addWorker('far', { network: 'far', taskMs: 1000, slots: 1, failsWith: 'transport', failures: 4 })
  proveAll(net)
  return net
}

it.each([
  [3, []],
  [2, ['far']]
])('%i of ten hosts cannot fail a chunk whose input does not reach another host (%j trusted)', (failing, trusted) => {
  const net = sabotaged(failing, trusted)
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 40)
  net.run(120_000)
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})

it.each([1, undefined])(
  'a chunk fails on the only two bidders while other responses are pending (replicas %s)',
  replicas => {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    for (let i = 0; i < 8; i++) net.addWorker(`w${i}`, { network: `w${i}`, taskMs: 730, slots: 1 })
    proveAll(net)
    const [onWorker, onCoordinator] = [net.onWorker.bind(net), net.onCoordinator.bind(net)]
    net.onWorker = (name, event) => {
      const fails = event.kind === 'task-done' && Number(event.key.split('/')[2]) % 2 === 0
      onWorker(name, fails ? { ...event, result: failure('app') } : event)
    }
    // Six refuse, with enough latency that their responses arrive on the next tick.
    const answers: Parameters<typeof onCoordinator>[0][] = []
    net.onCoordinator = event => {
      if (event.kind === 'tick') for (const answer of answers.splice(0)) onCoordinator(answer)
      if (event.kind !== 'message' || event.message.bid === undefined || event.peer < 'w2') return onCoordinator(event)
      answers.push({ ...event, message: { noBid: { ...event.message.bid, reason: reason('PRICE_REFUSED', '') } } })
    }
    const record = simulatedJob(ID, { replicas, estimate: 1, allowPartial: true }, 90_000_000_000n)
    net.quiet(500)
    net.submit(record, 40)
    net.run(120_000)
    expect(record).toMatchObject({ state: 'COMPLETED', failed: 20 })
  }
)

it('two of ten hosts cannot fail a chunk while the others are in lease backoff', () => {
  const net = sabotaged(2, [])
  const [hear, until] = [net.onWorker.bind(net), net.now + 15_000]
  const result = { ...failure('transport'), givenBack: reason('BUSY', '') }
  net.onWorker = (name, event) => {
    const givesBack = event.kind === 'task-done' && !['w0', 'w1'].includes(name) && net.now < until
    hear(name, givesBack ? { ...event, result } : event)
  }
  const record = simulatedJob(ID, { replicas: 2, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 20)
  net.run(120_000)
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})

/** Simulates an outage. Three workers reconnect at once and must fail no chunk before the others return. */
function interrupt(net: SimulatedNetwork, record: JobRecord, othersAfterMs: number): void {
  const names = [...net.workers.keys()]
  net.quiet(500)
  const bringBack = disconnectWorkers(net, names)
  net.submit(record, 20)
  net.quiet(1000)
  net.onCoordinator({ kind: 'start' })
  bringBack(names.slice(0, 3))
  net.quiet(othersAfterMs)
  expect(record.failed).toBe(0)
  bringBack(names.slice(3))
}

it.each([
  [3, 2, 'COMPLETED'],
  [3, undefined, 'COMPLETED'],
  [9, 2, 'FAILED']
])(
  '%i of ten hosts cannot fail a chunk while only three are back from an outage (replicas %s)',
  (failing, replicas, end) => {
    const net = sabotaged(failing, [])
    const record = simulatedJob(ID, { replicas, estimate: 1 }, 90_000_000_000n)
    interrupt(net, record, 20_000)
    net.run(120_000)
    expect(record.state).toBe(end)
  }
)

it('false transport failures cannot exhaust retries during an outage', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < 10; i++) {
    const how = i < 3 ? ({ taskMs: 1, slots: 8, failsWith: 'transport' } as const) : { taskMs: 1000, slots: 1 }
    net.addWorker(`w${i}`, { network: `w${i}`, ...how })
  }
  proveAll(net)
  const record = simulatedJob(ID, { replicas: undefined, retries: 1, estimate: 1 }, 90_000_000_000n)
  interrupt(net, record, 30_000)
  net.run(400_000)
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})

it.each([1, undefined])(
  'one Sybil host cannot fail a chunk while the others are in lease backoff (replicas %s)',
  replicas => {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    for (let i = 0; i < 8; i++) net.addWorker(`x${i}`, { network: 'x', taskMs: 1, slots: 8, failsWith: 'app' })
    for (let i = 0; i < 9; i++) net.addWorker(`w${i}`, { network: `w${i}`, taskMs: 1000, slots: 1 })
    proveAll(net)
    const [hear, until] = [net.onWorker.bind(net), net.now + 15_000]
    const result = { ...failure('transport'), givenBack: reason('BUSY', '') }
    net.onWorker = (name, event) => {
      const givesBack = event.kind === 'task-done' && name.startsWith('w') && net.now < until
      hear(name, givesBack ? { ...event, result } : event)
    }
    const record = simulatedJob(ID, { replicas, estimate: 1 }, 90_000_000_000n)
    net.quiet(500)
    net.submit(record, 20)
    net.run(120_000)
    expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  }
)

it('reports TOO_FEW_WORKERS if one of four unproven workers fails every chunk', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  net.addWorker('x', { network: 'x', taskMs: 1, slots: 8, failsWith: 'app' })
  for (let i = 0; i < 3; i++) net.addWorker(`w${i}`, { network: `w${i}`, taskMs: 1000, slots: 1 })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 40)
  net.run(40_000)
  expect(record).toMatchObject({ state: 'STALLED', reason: { code: 'TOO_FEW_WORKERS' }, failed: 0 })
  net.addWorker('w3', { network: 'w3', taskMs: 1000, slots: 1 })
  net.run(300_000)
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})
