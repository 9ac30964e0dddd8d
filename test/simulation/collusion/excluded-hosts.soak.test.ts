import { expect, it } from 'vitest'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { isHostName, newWorkerReputation, withSuccess } from '../../../src/verification/worker-reputation.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const VERIFIED = simulatedJob(ID, { replicas: undefined, estimate: 1, trust: 'verified' })
/** It pays half of the suggested tariff. */
const CHEAP = { ...simulatedJob(ID, { replicas: undefined, estimate: 1, maxPrice: '0.00014' }), maxPrice: 500_000n }
const JOBS = { unproven: VERIFIED, 'too dear': CHEAP }
const KINDS = ['unproven', 'too dear'] as const

/** Ten hosts. The given numbers are proven and cheap; the rest are honest and have an accepted result. */
function tenHosts(attackers: number, honest: number, platforms: readonly string[] = [], seed = 1): SimulatedNetwork {
  const net = new SimulatedNetwork(seed, { platforms, unchecked: true })
  const add = (name: string, more = {}): void => net.addWorker(name, { taskMs: 1000, slots: 1, network: name, ...more })
  for (let i = 0; i < attackers; i++) add(`x${i}`, { priceLevel: 100, slots: 4, lies: true, coalition: 'x' })
  for (let i = 0; i < honest; i++) add(`w${i}`, { priceLevel: 100 })
  proveAll(net)
  for (let i = attackers + honest; i < 10; i++) {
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
  it.each([0, 1])(`three colluders of ten cannot beat %i honest hosts when the rest are ${kind}`, honest => {
    const net = tenHosts(3, honest)
    const record = run(net, JOBS[kind])
    expect(net.wrong(ID)).toEqual([])
    expect(record.reason?.text).toContain('may collude')
  })

  it(`colluders cannot outvote two honest hosts when the rest are ${kind}`, () => {
    const net = tenHosts(3, 2)
    expect(run(net, JOBS[kind]).state).toBe('STALLED')
    expect([...net.coordinator.reputations.keys()].filter(isHostName)).toEqual([])
  })

  it.each([2, 3])(`colluders pass no audit by luck with %i honest hosts when the rest are ${kind}`, honest => {
    for (const seed of [1, 2, 3]) {
      const net = tenHosts(3, honest, [], seed)
      run(net, JOBS[kind])
      expect(net.wrong(ID)).toEqual([])
    }
  })

  it(`a reference run detects colluders when the other hosts are ${kind}`, () => {
    const net = tenHosts(3, 0, ['wasm'])
    run(net, JOBS[kind])
    expect(net.wrong(ID)).toEqual([])
    expect(net.coordinator.incidents).not.toEqual([])
  })

  it(`colluders gain nothing by reconnecting first when the other hosts are ${kind}`, () => {
    const net = tenHosts(3, 0)
    run(net, JOBS[kind])
    disconnectWorkers(net, [...net.workers.keys()])(['x0', 'x1', 'x2'])
    net.run(20_000)
    expect(net.wrong(ID)).toEqual([])
  })

  it.each([
    [0, 4, []],
    [1, 4, []],
    [0, 2, ['wasm']]
  ])(`completes with %i malicious, %i honest hosts, platforms %j and the rest ${kind}`, (attackers, honest, here) => {
    const net = tenHosts(attackers, honest, here)
    expect(run(net, JOBS[kind]).state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
  })
}

it('hosts without an accepted result do not stall a job for proven workers', () => {
  const net = tenHosts(0, 2)
  for (const name of net.workers.keys()) if (name.startsWith('out')) net.coordinator.reputations.delete(name)
  expect(run(net, VERIFIED).state).toBe('COMPLETED')
})

const OPEN = simulatedJob(ID, { replicas: undefined, estimate: 1 })

/** The excluded hosts claim in every round to await payment, although they are owed nothing. */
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

it.each([4, 5])('completes on %i of ten hosts when the rest falsely claim to await payment', honest => {
  expect(run(withoutCredit(tenHosts(0, honest)), OPEN).state).toBe('COMPLETED')
})

it.each([0, 2])('three colluders of ten cannot beat %i honest hosts when the rest extend no credit', honest => {
  const net = withoutCredit(tenHosts(3, honest))
  const record = run(net, OPEN)
  expect(net.wrong(ID)).toEqual([])
  expect(record.reason?.text).toContain('may collude')
  disconnectWorkers(net, [...net.workers.keys()])(['x0', 'x1', 'x2'])
  net.run(20_000)
  expect(net.wrong(ID)).toEqual([])
})

it('counts hosts that refuse the coordinator over debt as excluded', () => {
  const net = tenHosts(3, 0)
  const message = { refusal: { reason: { code: 'CREDIT_LIMIT', text: 'pay first' } } }
  for (const peer of net.workers.keys())
    if (peer.startsWith('out')) net.onCoordinator({ kind: 'message', peer, message })
  net.submit(structuredClone(OPEN), 30)
  net.run(30_000)
  expect(net.wrong(ID)).toEqual([])
})

/** Makes the excluded hosts behave as if an attacker had exhausted one of their quotas. */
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

it.each(['TRAFFIC_QUOTA', 'DISK_QUOTA'])('three colluders of ten cannot win when the rest are at %s', code => {
  const net = atQuota(tenHosts(3, 0), code)
  const record = run(net, OPEN)
  expect(net.wrong(ID)).toEqual([])
  expect(record.reason?.text).toContain('may collude')
  expect(run(atQuota(tenHosts(0, 4), code), OPEN).state).toBe('COMPLETED')
})

it.each(['COORDINATOR_UNFAIR', 'IMAGE_UNAVAILABLE', 'PRICE_SCRIPT_FAILED', 'CIRCUIT_OPEN'])(
  'three colluders of ten cannot win when the rest are excluded by %s',
  code => {
    const net = refusing(tenHosts(3, 0), code)
    const record = run(net, OPEN)
    expect(net.wrong(ID)).toEqual([])
    expect(record.reason?.text).toContain('may collude')
    expect(run(refusing(tenHosts(0, 4), code), OPEN).state).toBe('COMPLETED')
    expect(run(refusing(tenHosts(0, 2, ['wasm']), code), OPEN).state).toBe('COMPLETED')
  }
)

const ATTACKER = { lies: true, coalition: 'x', slots: 16, numericClass: 'made up' }

/** A proven attacker, and six honest hosts that are too expensive until `lowerPrices` is called. */
function temporarilyExpensivePool(determinism: 'bitwise' | 'class') {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism })
  const honest = ['w0', 'w1', 'w2', 'w3', 'w4', 'w5']
  for (const name of honest)
    net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: 'usual', priceLevel: 9000 })
  const addLiar = (name: string, taskMs: number): void => {
    net.addWorker(name, { ...ATTACKER, taskMs, network: name })
    proveAll(net, record)
  }
  addLiar('x0', 50)
  const lowerPrices = (): void => {
    for (const name of honest) Object.assign(net.worker(name).config, { priceLevel: 1000 })
  }
  return { net, record, addLiar, lowerPrices }
}

it('an accomplice drawn while most hosts were excluded gains nothing by delaying its checks', () => {
  const { net, record, addLiar, lowerPrices } = temporarilyExpensivePool('bitwise')
  net.quiet(500)
  net.submit(record, 12)
  net.quiet(2000)
  addLiar('x1', 9000)
  net.quiet(3000)
  lowerPrices()
  net.run(100_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('results agreed within the class of a coalition are not accepted once excluded hosts return', () => {
  const { net, record, addLiar, lowerPrices } = temporarilyExpensivePool('class')
  addLiar('x1', 50)
  net.quiet(500)
  net.submit(record, 12)
  net.quiet(5000)
  lowerPrices()
  net.run(100_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})
