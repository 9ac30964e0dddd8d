import { expect, it } from 'vitest'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { reason, type ReasonCode } from '../../../src/model/reasons.ts'
import { isHostName } from '../../../src/verification/worker-reputation.ts'
import type { TaskResult } from '../../../src/worker/state.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { failure, type WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const isBad = (chunk: number): boolean => chunk % 3 > 0
const ATTACKER: Partial<WorkerBehaviour> = { lies: ({ chunk }) => isBad(chunk), coalition: 'x' }

/** Ten proven hosts, the first `attackers` of them with the given behaviour. */
function tenHosts(
  attackers: number,
  how: Partial<WorkerBehaviour>,
  platforms: readonly string[],
  trusted: readonly string[] = []
): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { platforms, trusted, unchecked: true })
  for (let i = 0; i < 10; i++) {
    const name = i < attackers ? `x${i}` : `w${i}`
    net.addWorker(name, { taskMs: 1000, slots: 1, network: name, ...(i < attackers ? { slots: 4, ...how } : {}) })
  }
  proveAll(net)
  return net
}

function failAtHonest(net: SimulatedNetwork, how: object): void {
  const hear = net.onWorker.bind(net)
  const result = { ...failure('app'), ...how } as TaskResult
  net.onWorker = (name, event) => {
    const fails = name.startsWith('w') && event.kind === 'task-done' && isBad(Number(event.key.split('/')[2]))
    hear(name, fails ? { ...event, result } : event)
  }
}

function failReferenceRuns(net: SimulatedNetwork, code: ReasonCode, failureClass: 'app' | 'node' = 'app'): void {
  const hear = net.onCoordinator.bind(net)
  const outcome = { ok: false, failureClass, reason: reason(code, ''), exitCode: 3, stderrTail: '' } as const
  net.onCoordinator = event =>
    hear(event.kind === 'reference-done' && isBad(event.attempt.chunk) ? { ...event, outcome } : event)
}

function run(net: SimulatedNetwork, chunks: number, forMs = 600_000): JobRecord {
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1, allowPartial: true }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, chunks)
  net.run(forMs)
  return record
}

const penalizedHosts = (net: SimulatedNetwork): string[] => [...net.coordinator.reputations.keys()].filter(isHostName)

it.each([
  ['EXIT_NONZERO', []],
  ['EXIT_NONZERO', ['wasm']],
  ['TIMEOUT', ['wasm']]
] as const)(
  'penalizes a host that forges results for chunks failing with %s (coordinator platforms %j)',
  (code, platforms) => {
    const net = tenHosts(1, ATTACKER, platforms)
    failAtHonest(net, { code })
    failReferenceRuns(net, code)
    expect(run(net, 90)).toMatchObject({ state: 'COMPLETED', failed: 60 })
    expect(penalizedHosts(net)).toEqual(['host x0'])
  }
)

it('rejects forged results for chunks that crash the sandbox', () => {
  const net = tenHosts(1, ATTACKER, ['wasm'])
  failAtHonest(net, failure('node'))
  failReferenceRuns(net, 'SANDBOX_CRASHED', 'node')
  expect(run(net, 90)).toMatchObject({ state: 'COMPLETED', failed: 60 })
})

it('does not redraw a failing audit until it reaches an accomplice', () => {
  const net = tenHosts(3, ATTACKER, [])
  failAtHonest(net, {})
  const { state, failed, excluded } = run(net, 150)
  expect({ state, failed, excluded }).toEqual({ state: 'COMPLETED', failed: 100, excluded: undefined })
  expect(penalizedHosts(net).sort()).toEqual(['host x0', 'host x1', 'host x2'])
})

it('a long wait for a reference run does not validate a wrong result', () => {
  const net = tenHosts(3, ATTACKER, ['wasm'])
  failAtHonest(net, {})
  const hear = net.onCoordinator.bind(net)
  net.onCoordinator = event => (event.kind === 'reference-done' ? undefined : hear(event))
  run(net, 90, 90_000)
  const waiting = net.coordinator.jobs.get(ID)?.chunks.filter(({ audit }) => audit === 'trusted') ?? []
  expect(waiting).not.toEqual([])
  expect(waiting.filter(({ quorum, epoch }) => quorum > epoch + 1).map(({ index }) => index)).toEqual([])
})

it('three colluders of ten cannot complete chunks too large for the other hosts', () => {
  const net = tenHosts(3, ATTACKER, [])
  failAtHonest(net, { givenBack: reason('DISK_TOO_SMALL', '') })
  expect(run(net, 60, 90_000).state).toBe('STALLED')
})

it.each([[[]], [['wasm']]])(
  'false failure reports by three of ten hosts penalize nobody (coordinator platforms %j)',
  coordinatorPlatforms => {
    const net = tenHosts(3, { failsWith: 'app' }, coordinatorPlatforms)
    expect(run(net, 90).state).toBe('COMPLETED')
    expect(penalizedHosts(net)).toEqual([])
  }
)

it('penalizes nobody if the app fails only on the coordinator', () => {
  const net = tenHosts(0, {}, ['wasm'])
  failReferenceRuns(net, 'EXIT_NONZERO')
  expect(run(net, 400).failed).toBeGreaterThan(0)
  expect(penalizedHosts(net)).toEqual([])
})

it('penalizes nobody if the app fails on the coordinator and three of ten hosts', () => {
  const net = tenHosts(3, { failsWith: 'app' }, ['wasm'])
  failReferenceRuns(net, 'TIMEOUT')
  expect(run(net, 300).state).toBe('COMPLETED')
  expect(penalizedHosts(net)).toEqual([])
})

it('penalizes nobody if a reference run fails after a restart, before workers reconnect', () => {
  const net = tenHosts(3, {}, ['wasm'])
  // Hosts that failed first runs too would be excluded before they get a check.
  const tell = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    const fails = name.startsWith('x') && event.kind === 'task-done' && Number(event.key.split('/')[3]) > 1
    tell(name, fails ? { ...event, result: failure('app') } : event)
  }
  const hear = net.onCoordinator.bind(net)
  let wasRestarted = false
  net.onCoordinator = event => {
    if (wasRestarted || event.kind !== 'reference-done') return hear(event)
    const chunk = net.coordinator.jobs.get(ID)?.chunks[event.attempt.chunk]
    if (chunk?.unable?.some(({ wasCheck }) => wasCheck) !== true) return hear(event)
    wasRestarted = true
    for (const peer of net.workers.keys()) hear({ kind: 'peer-down', peer })
    net.coordinator.responsiveSince = net.now
    const why = reason('TIMEOUT', '')
    hear({ ...event, outcome: { ok: false, failureClass: 'app', reason: why, exitCode: 3, stderrTail: '' } })
    for (const peer of net.workers.keys()) net.reconnect(peer)
  }
  const record = run(net, 300)
  expect([wasRestarted, penalizedHosts(net)]).toEqual([true, []])
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})

it.each([[[]], [['wasm']]])(
  'penalizes nobody if the app is flaky on trusted workers (coordinator platforms %j)',
  coordinatorPlatforms => {
    const net = tenHosts(0, {}, coordinatorPlatforms, ['w0', 'w1', 'w2'])
    const hear = net.onWorker.bind(net)
    net.onWorker = (name, event) => {
      const fails =
        event.kind === 'task-done' && net.coordinator.config.trusted.has(name) && net.random.fraction() < 0.5
      hear(name, fails ? { ...event, result: failure('app') } : event)
    }
    expect(run(net, 300).state).toBe('COMPLETED')
    expect(penalizedHosts(net)).toEqual([])
  }
)

it.each([2, 9])('penalizes a host that forges results in a pool with %i trusted workers', count => {
  const trusted = Array.from({ length: count }, (_, i) => `w${i + 1}`)
  const net = tenHosts(1, ATTACKER, [], trusted)
  failAtHonest(net, {})
  expect(run(net, 90)).toMatchObject({ state: 'COMPLETED', failed: 60 })
  expect(penalizedHosts(net)).toEqual(['host x0'])
})

/** Thirty unproven hosts and no reference runs. The first `failing` hosts report failure immediately. */
function thirtyHosts(failing: number, failsWith: 'app' | 'node'): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < 30; i++) {
    const how = i < failing ? { taskMs: 1, slots: 8, failsWith } : { taskMs: 1000, slots: 1 }
    net.addWorker(`w${i}`, { network: `w${i}`, ...how })
  }
  return net
}

it.each([
  [2, 'app'],
  [9, 'app'],
  [9, 'node']
] as const)('%i of thirty hosts cannot fail a chunk by blaming the %s', (failing, failsWith) => {
  expect(run(thirtyHosts(failing, failsWith), 40)).toMatchObject({ state: 'COMPLETED', failed: 0 })
})

it('a broken app fails fast among thirty hosts, without ten runs per chunk', () => {
  const net = thirtyHosts(30, 'app')
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n)
  let runs = 0
  const hear = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    if (event.kind === 'task-done') runs++
    hear(name, event)
  }
  net.quiet(500)
  net.submit(record, 300)
  net.run(60_000)
  expect(record).toMatchObject({ state: 'FAILED', failed: 300 })
  expect(runs).toBeLessThan(7 * 300)
})

it('three of ten hosts cannot fail a replicated chunk when one reports a missing image', () => {
  const net = tenHosts(3, { failsWith: 'app', taskMs: 1 }, [])
  const hear = net.onWorker.bind(net)
  const result = { ...failure('node'), code: 'IMAGE_UNAVAILABLE' } as TaskResult
  net.onWorker = (name, event) => hear(name, name === 'x0' && event.kind === 'task-done' ? { ...event, result } : event)
  const record = simulatedJob(ID, { replicas: 2, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 40)
  net.run(600_000)
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})
