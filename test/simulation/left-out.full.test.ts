import { expect, it } from 'vitest'
import type { JobRecord } from '../../src/coordinator/job-state.ts'
import { isHostName, newWorkerReputation, withSuccess } from '../../src/verification/rules/worker-reputation.ts'
import { cut, proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const VERIFIED = simulatedJob(ID, { replicas: undefined, estimate: 1, trust: 'verified' })
/** It pays half of the suggested tariff. */
const CHEAP = { ...simulatedJob(ID, { replicas: undefined, estimate: 1, maxPrice: '0.00014' }), maxPrice: 500_000n }
const JOBS = { unproven: VERIFIED, 'too dear': CHEAP }
const KINDS = ['unproven', 'too dear'] as const

/** Ten hosts. So many are proven and cheap; the others are honest, and have worked here. */
function tenHosts(liars: number, honest: number, platforms: readonly string[] = [], seed = 1): SimulatedNetwork {
  const net = new SimulatedNetwork(seed, { platforms, unchecked: true })
  const add = (name: string, more = {}): void => net.addWorker(name, { taskMs: 1000, slots: 1, network: name, ...more })
  for (let i = 0; i < liars; i++) add(`x${i}`, { priceLevel: 100, slots: 4, lies: true, coalition: 'x' })
  for (let i = 0; i < honest; i++) add(`w${i}`, { priceLevel: 100 })
  proveAll(net)
  for (let i = liars + honest; i < 10; i++) {
    add(`out${i}`)
    net.coordinator.reputations.set(`out${i}`, withSuccess(newWorkerReputation(`out${i}`)))
  }
  net.quiet(500)
  return net
}

function run(net: SimulatedNetwork, job: JobRecord): JobRecord {
  const record = structuredClone(job)
  net.submit(record, 30)
  net.run(90_000)
  return record
}

for (const kind of KINDS) {
  it.each([0, 1])(`three liars of ten do not win beside %i honest hosts, where the others are ${kind}`, honest => {
    const net = tenHosts(3, honest)
    const record = run(net, JOBS[kind])
    expect(net.wrong(ID)).toEqual([])
    expect(record.reason?.text).toContain('may cheat together')
  })

  it(`they do not outvote two honest hosts, where the others are ${kind}`, () => {
    const net = tenHosts(3, 2)
    expect(run(net, JOBS[kind]).state).toBe('STALLED')
    expect([...net.coordinator.reputations.keys()].filter(isHostName)).toEqual([])
  })

  it.each([2, 3])(`they pass no audit by luck beside %i honest hosts, where the others are ${kind}`, honest => {
    for (const seed of [1, 2, 3]) {
      const net = tenHosts(3, honest, [], seed)
      run(net, JOBS[kind])
      expect(net.wrong(ID)).toEqual([])
    }
  })

  it(`a reference run catches them, where the others are ${kind}`, () => {
    const net = tenHosts(3, 0, ['wasm'])
    run(net, JOBS[kind])
    expect(net.wrong(ID)).toEqual([])
    expect(net.coordinator.incidents).not.toEqual([])
  })

  it(`they gain nothing by being back first after a break, where the others are ${kind}`, () => {
    const net = tenHosts(3, 0)
    run(net, JOBS[kind])
    cut(net, [...net.workers.keys()])(['x0', 'x1', 'x2'])
    net.run(20_000)
    expect(net.wrong(ID)).toEqual([])
  })

  it.each([
    [0, 4, []],
    [1, 4, []],
    [0, 2, ['wasm']]
  ])(`a job ends with %i liars, %i honest hosts and %j here, where the others are ${kind}`, (liars, honest, here) => {
    const net = tenHosts(liars, honest, here)
    expect(run(net, JOBS[kind]).state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
  })
}

it('strangers that never had a result accepted do not stop a job for proven workers', () => {
  const net = tenHosts(0, 2)
  for (const name of net.workers.keys()) if (name.startsWith('out')) net.coordinator.reputations.delete(name)
  expect(run(net, VERIFIED).state).toBe('COMPLETED')
})

const OPEN = simulatedJob(ID, { replicas: undefined, estimate: 1 })

/** The others answer each round that they wait for their pay, although they are owed nothing. */
const withoutCredit = (net: SimulatedNetwork): SimulatedNetwork => refusing(net, 'CREDIT_LIMIT')

function refusing(net: SimulatedNetwork, code: string): SimulatedNetwork {
  const hear = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    if (event.kind !== 'message' || !event.peer.startsWith('out') || event.message.bid === undefined) return hear(event)
    const { jobId, round } = event.message.bid
    hear({ ...event, message: { noBid: { jobId, round, reason: { code, text: 'not now' } } } })
  }
  return net
}

it.each([4, 5])('a job ends at %i hosts of ten, where the others wait for pay that nobody owes them', honest => {
  expect(run(withoutCredit(tenHosts(0, honest)), OPEN).state).toBe('COMPLETED')
})

it.each([0, 2])('three liars of ten do not win beside %i honest hosts, where the others give no credit', honest => {
  const net = withoutCredit(tenHosts(3, honest))
  const record = run(net, OPEN)
  expect(net.wrong(ID)).toEqual([])
  expect(record.reason?.text).toContain('may cheat together')
  cut(net, [...net.workers.keys()])(['x0', 'x1', 'x2'])
  net.run(20_000)
  expect(net.wrong(ID)).toEqual([])
})

it('hosts count that have rejected the coordinator for its debts, and so make no offer', () => {
  const net = tenHosts(3, 0)
  const message = { refusal: { reason: { code: 'CREDIT_LIMIT', text: 'pay first' } } }
  for (const peer of net.workers.keys())
    if (peer.startsWith('out')) net.onCoordinator({ kind: 'message', peer, message })
  net.submit(structuredClone(OPEN), 30)
  net.run(30_000)
  expect(net.wrong(ID)).toEqual([])
})

/** The others are as a stranger leaves them who has used up a quota of theirs. */
function atQuota(net: SimulatedNetwork, code: string): SimulatedNetwork {
  const hear = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    if (event.kind !== 'message' || !event.peer.startsWith('out') || event.message.offer === undefined)
      return hear(event)
    const offer = { ...event.message.offer, diskMiB: 0, suspended: { code, text: 'used up' } }
    hear({ ...event, message: { offer } })
  }
  net.quiet(60_000)
  return net
}

it.each(['TRAFFIC_QUOTA', 'DISK_QUOTA'])('three liars of ten do not win where the others are at %s', code => {
  const net = atQuota(tenHosts(3, 0), code)
  const record = run(net, OPEN)
  expect(net.wrong(ID)).toEqual([])
  expect(record.reason?.text).toContain('may cheat together')
  expect(run(atQuota(tenHosts(0, 4), code), OPEN).state).toBe('COMPLETED')
})

it.each(['COORDINATOR_UNFAIR', 'IMAGE_UNAVAILABLE', 'PRICE_SCRIPT_FAILED', 'CIRCUIT_OPEN'])(
  'three liars of ten do not win where the others are kept away by %s',
  code => {
    const net = refusing(tenHosts(3, 0), code)
    const record = run(net, OPEN)
    expect(net.wrong(ID)).toEqual([])
    expect(record.reason?.text).toContain('may cheat together')
    expect(run(refusing(tenHosts(0, 4), code), OPEN).state).toBe('COMPLETED')
    expect(run(refusing(tenHosts(0, 2, ['wasm']), code), OPEN).state).toBe('COMPLETED')
  }
)

const LIAR = { lies: true, coalition: 'x', slots: 16, numericClass: 'made up' }

/** A proven liar, and six honest hosts that are too dear until `lowerPrices` is called. */
function dearForAWhile(determinism: 'bitwise' | 'class') {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism })
  const honest = ['w0', 'w1', 'w2', 'w3', 'w4', 'w5']
  for (const name of honest)
    net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: 'usual', priceLevel: 9000 })
  const addLiar = (name: string, taskMs: number): void => {
    net.addWorker(name, { ...LIAR, taskMs, network: name })
    proveAll(net, record)
  }
  addLiar('x0', 50)
  const lowerPrices = (): void => {
    for (const name of honest) Object.assign(net.worker(name).config, { priceLevel: 1000 })
  }
  return { net, record, addLiar, lowerPrices }
}

it('an accomplice that was drawn while most hosts were left out cannot hold its checks until they are back', () => {
  const { net, record, addLiar, lowerPrices } = dearForAWhile('bitwise')
  net.quiet(500)
  net.submit(record, 12)
  net.quiet(2000)
  addLiar('x1', 9000)
  net.quiet(3000)
  lowerPrices()
  net.run(100_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('nor do results count then that liars have agreed on in a numeric class of their own', () => {
  const { net, record, addLiar, lowerPrices } = dearForAWhile('class')
  addLiar('x1', 50)
  net.quiet(500)
  net.submit(record, 12)
  net.quiet(5000)
  lowerPrices()
  net.run(100_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})
