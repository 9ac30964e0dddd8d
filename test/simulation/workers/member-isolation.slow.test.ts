import { describe, expect, it } from 'vitest'
import { appTerms } from '../../../src/coordinator/job-app.ts'
import { isTrusted } from '../../../src/coordinator/verification/trust.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import {
  hostName,
  newWorkerReputation,
  passesOf,
  withHostPenalty
} from '../../../src/verification/worker-reputation.ts'
import { unfairTo } from '../../../src/worker/verification/coordinator-fairness.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const NEXT = 'j-bbbbbbbbbbbbbbbb'
const BUDGET = 100n * UNITS_PER_BYC

function withMember(options: ConstructorParameters<typeof SimulatedNetwork>[1] = {}): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { unchecked: true, ...options })
  net.onCoordinator({ kind: 'top-up', user: 'eve', amount: BUDGET })
  return net
}

describe('a member cannot get an honest worker banned for other users', () => {
  it.each(['eve', 'local'])('through long chunks that exhaust its credit (job of %s)', user => {
    const net = withMember()
    for (const i of [0, 1, 2])
      net.addWorker(`w${i}`, { taskMs: 600_000 + i * 5000, slots: 4, cores: 8, network: `h${i}` })
    net.quiet(1000)
    const config = { replicas: 3, taskTimeout: 1000, estimate: 1 }
    net.submit({ ...simulatedJob(ID, config, BUDGET, { device_requirements: { min_cpu: 4 } }), user }, 4)
    net.run(700_000)
    // The worker then stops responding. One member's debt never reaches that limit.
    expect(net.notes.join().includes('a worker rejected this coordinator')).toBe(user === 'local')
    expect(net.coordinator.incidents).toEqual([])
  })

  it('through a job with invalid reveals', () => {
    const net = withMember({ trusted: ['friend'] })
    let signs = false
    net.addWorker('friend', { taskMs: 100, attests: signature => (signs ? signature : new Uint8Array(64)) })
    net.submit({ ...simulatedJob(ID, { replicas: 1 }), user: 'eve' }, 4)
    net.run(10_000)
    expect(net.coordinator.incidents.map(({ reason }) => reason.code)).toEqual(['BAD_REVEAL', 'BAD_REVEAL'])
    expect(isTrusted(net.coordinator, 'friend', net.now)).toBe(true)
    signs = true
    const next = simulatedJob(NEXT, { replicas: 1 })
    net.submit(next, 4)
    net.run(10_000)
    expect(next.state).toBe('COMPLETED')
  })

  it('by colluding with another member on machine-dependent apps', () => {
    let differs = true
    const net = withMember()
    net.onCoordinator({ kind: 'top-up', user: 'zoe', amount: BUDGET })
    net.addWorker('laptop', { taskMs: 10, lies: () => differs })
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: true })
    const { incidents } = net.coordinator
    for (const [jobId, user] of Object.entries({ [ID]: 'eve', 'j-cccccccccccccccc': 'zoe' })) {
      net.submit({ ...simulatedJob(jobId, { replicas: undefined }), user }, 1000)
      net.run(60_000, () => incidents.at(-1)?.jobId === jobId)
      net.onCoordinator({ kind: 'abort', jobId })
    }
    expect(incidents).toHaveLength(2)
    differs = false
    const next = simulatedJob(NEXT, { replicas: undefined })
    net.submit(next, 4)
    net.quiet(5000)
    const trusts = ['local', 'ada', 'eve', 'zoe'].map(user => isTrusted(net.coordinator, 'laptop', net.now, user))
    expect([next.state, ...trusts]).toEqual(['COMPLETED', true, true, false, false])
  })
})

describe('strikes from the result checker of a member', () => {
  const HONEST = ['w0', 'w1', 'w2', 'w3', 'w4']

  /** Runs an owner's job until ten results are accepted, then gets the honest workers struck. */
  function strikeDuringJob(net: SimulatedNetwork) {
    const handle = net.onCoordinator.bind(net)
    net.onCoordinator = event => handle(event.kind === 'results-checked' ? { ...event, verdict: 'no' } : event)
    for (const name of HONEST) net.addWorker(name, { taskMs: id => (id === ID ? 2000 : 10), slots: 1, network: name })
    net.quiet(500)
    const record = simulatedJob(ID, { replicas: undefined, estimate: 2 }, BUDGET)
    net.submit(record, 30)
    net.run(100_000, () => record.verified >= 10)
    const checked = { determinism: 'self-checked', checker: 'never' } as const
    net.submit({ ...simulatedJob(NEXT, { replicas: undefined }, BUDGET, checked), user: 'eve' }, 15)
    net.run(20_000, () => HONEST.every(name => net.coordinator.incidents.some(({ worker }) => worker === name)))
    net.onCoordinator({ kind: 'abort', jobId: NEXT })
    expect(new Set(net.coordinator.incidents.map(({ worker }) => worker))).toEqual(new Set(HONEST))
    return record
  }

  it('revoke no results in the job of another user', () => {
    const net = withMember()
    const record = strikeDuringJob(net)
    net.run(300_000)
    expect([record.state, record.checks.revoked]).toEqual(['COMPLETED', 0])
  })

  it('cause no revocations when a different worker is penalized later', () => {
    keepRegressionSeed()
    const net = withMember()
    const record = strikeDuringJob(net)
    const { chunks = [] } = net.coordinator.jobs.get(ID) ?? {}
    const attempts = () => chunks.flatMap(chunk => chunk.attempts)
    let signs = true
    net.addWorker('x', { taskMs: 10, slots: 1, network: 'x', attests: own => (signs ? own : new Uint8Array()) })
    net.run(100_000, () => attempts().some(({ worker, state }) => worker === 'x' && state === 'VERIFIED'))
    signs = false
    net.run(100_000, () => record.checks.revoked > 0)
    const revoked = attempts().filter(({ state }) => state === 'REVOKED')
    expect(new Set(revoked.map(({ worker }) => worker))).toEqual(new Set(['x']))
  })
})

it('a member pays for all time on own workers even if most chunks are instant', () => {
  const net = withMember()
  const hasLast = (peer: string): boolean => [...net.worker(peer).attempts.values()].some(({ id }) => id.chunk === 14)
  for (const peer of ['laptop', 'desktop', 'server']) {
    net.addWorker(peer, { taskMs: () => (hasLast(peer) ? 50_000 : 10), slots: 1 })
    net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
  }
  net.quiet(100)
  const record = {
    ...simulatedJob(ID, { replicas: 1, trust: 'private' }, BUDGET, { determinism: 'none' }),
    user: 'eve'
  }
  net.submit(record, 15)
  net.run(100_000)
  expect(record.state).toBe('COMPLETED')
  expect(record.spent).toBeGreaterThanOrEqual((50n * UNITS_PER_BYC) / 3600n)
})

it.each([
  ['eve', 0],
  ['local', 10]
])('of ten results for %s, %i count as passes for a penalized host', (user, passes) => {
  const net = withMember()
  const record = { ...simulatedJob(ID), user }
  const [host, { appClass }] = [hostName('liar'), appTerms(record)]
  const caught = withHostPenalty(newWorkerReputation(host), appClass, net.now, 'app sim')
  net.coordinator.reputations.set(host, caught)
  for (const name of ['liar', 'honest']) net.addWorker(name, { taskMs: 1, network: name })
  net.submit(record, 10)
  net.run(10_000)
  expect(record.state).toBe('COMPLETED')
  expect(passesOf(net.coordinator.reputations.get(host) ?? caught, appClass, net.now)).toBe(passes)
})

describe('a worker does not consider its coordinator unfair', () => {
  it('when a member replicates a nondeterministic app', () => {
    const net = withMember({ erratic: () => true, trusted: ['w0', 'w1'] })
    for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 10, slots: 1 })
    const record = { ...simulatedJob(ID, { trust: 'private' }, BUDGET, { determinism: 'none' }), user: 'eve' }
    net.submit(record, 6)
    net.run(20_000)
    net.quiet(500)
    expect(record.state).toBe('COMPLETED')
    expect(unfairTo(net.worker('w0'), 'coordinator', net.now)).toBeUndefined()
  })

  it.each(['eve', 'local'])('when %s aborts a job that is being re-verified after strikes against others', user => {
    const net = withMember()
    let signs = true
    const attests = (signature: Uint8Array) => (signs ? signature : new Uint8Array())
    net.addWorker('honest', { taskMs: 10, slots: 1, network: 'honest' })
    for (const name of ['k0', 'k1']) net.addWorker(name, { taskMs: 10, slots: 1, network: name, attests })
    net.quiet(500)
    const record = { ...simulatedJob(ID, { replicas: undefined, confidence: 99.9 }), user }
    net.submit(record, 60)
    net.run(60_000, () => record.verified >= 20)
    signs = false
    net.run(60_000, () => record.verified < 10)
    expect(record.verified).toBeLessThan(10)
    net.onCoordinator({ kind: 'abort', jobId: ID })
    net.quiet(500)
    expect(unfairTo(net.worker('honest'), 'coordinator', net.now)).toBeUndefined()
  })
})

describe('the unpaid work of one member', () => {
  const EIGHT_CORES = { device_requirements: { min_cpu: 8 } }
  const LONG = { taskTimeout: 1000, estimate: 600 }
  const taskMs = (jobId: string): number => (jobId === ID ? 600_000 : 100)

  function expectWorkFor(net: SimulatedNetwork, user: string): void {
    net.onCoordinator({ kind: 'top-up', user, amount: BUDGET })
    const next = { ...simulatedJob(NEXT, { replicas: 1 }), user }
    net.submit(next, 4)
    net.quiet(10_000)
    expect(next.state).toBe('COMPLETED')
  }

  it.each(['local', 'bob'])('blocks no job of %s if a result checker rejected it', user => {
    const net = withMember({ platforms: [] })
    net.addWorker('w', { taskMs, slots: 1, cores: 8, lies: ({ ran }) => ran === 0 })
    const checked = { ...EIGHT_CORES, determinism: 'self-checked', checker: 'check.wasm' } as const
    net.submit({ ...simulatedJob(ID, LONG, BUDGET, checked), user: 'eve' }, 1)
    net.run(610_000)
    expect(net.resultChecks).toEqual(['no'])
    net.onCoordinator({ kind: 'abort', jobId: ID })
    expect(net.earned('w')).toBe(0n)
    expectWorkFor(net, user)
  })

  it('blocks no other job if it is never decided', () => {
    const net = withMember({ platforms: [] })
    net.addWorker('w', { taskMs, slots: 1, cores: 8 })
    net.addWorker('gone', { taskMs, slots: 1, cores: 8, diesAt: net.now + 60_000 })
    net.quiet(1000)
    net.submit({ ...simulatedJob(ID, LONG, BUDGET, EIGHT_CORES), user: 'eve' }, 1)
    net.run(610_000)
    expectWorkFor(net, 'local')
  })
})
