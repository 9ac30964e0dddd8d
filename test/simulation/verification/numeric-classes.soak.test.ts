import { expect, it } from 'vitest'
import { RECONNECT_GRACE_MS } from '../../../src/coordinator/state.ts'
import { reason } from '../../../src/model/reasons.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { unfairTo } from '../../../src/worker/verification/coordinator-fairness.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { HAS_FRESH_SEED } from '../fresh-seeds.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const ATTACKERS = ['x0', 'x1']
const HONEST = ['w0', 'w1', 'w2', 'w3', 'w4', 'w5']

/** A coordinator with these options, and honest hosts of the usual numeric class. */
function withUsualHosts(options: ConstructorParameters<typeof SimulatedNetwork>[1]): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { ...options, unchecked: true })
  for (const name of HONEST) net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: 'usual' })
  return net
}

/** Proven hosts of one numeric class, and a job whose results compare only within a class. */
function pool(honest: readonly string[], attackers: readonly string[]) {
  const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 2 }, 50_000_000_000n, { determinism: 'class' })
  const claims = { numericClass: 'usual' }
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    if (event.kind === 'message' && event.message.offer !== undefined && attackers.includes(event.peer))
      event.message.offer.numericClass = claims.numericClass
    handle(event)
  }
  const isInOwnClass = (name: string, chunk: number): boolean =>
    net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts.findLast(({ worker }) => worker === name)?.numericClass !==
    'usual'
  for (const name of honest) net.addWorker(name, { taskMs: 2000, slots: 1, network: name, numericClass: 'usual' })
  for (const name of attackers)
    net.addWorker(name, {
      taskMs: 500,
      slots: 1,
      network: name,
      coalition: 'x',
      lies: ({ chunk }) => isInOwnClass(name, chunk)
    })
  proveAll(net, record)
  net.quiet(100)
  const claim = (numericClass: string): void => {
    claims.numericClass = numericClass
    for (const name of attackers) net.onWorker(name, { kind: 'offered', offered: net.worker(name).offered })
  }
  return { net, record, claim }
}

it('colluders that reconnect first after an outage cannot move chunks into their own class', () => {
  const { net, record, claim } = pool(HONEST, ATTACKERS)
  net.submit(record, 40)
  net.quiet(1000)
  const bringBack = disconnectWorkers(net, [...ATTACKERS, ...HONEST])
  net.quiet(60_000)
  bringBack(ATTACKERS)
  claim('made up')
  net.quiet(25_000)
  const waitedFor = record.reason?.code
  for (const name of HONEST) {
    bringBack([name])
    net.quiet(1500)
  }
  net.run(600_000)
  expect([record.state, net.wrong(ID).length, waitedFor]).toEqual(['COMPLETED', 0, 'TOO_FEW_WORKERS'])
})

it('colluders cannot move chunks into their own class while a few hosts are briefly offline', () => {
  const { net, record, claim } = pool(HONEST, ATTACKERS)
  claim('made up')
  net.submit(record, 30)
  net.quiet(1000)
  const away = HONEST.slice(0, 2)
  const bringBack = disconnectWorkers(net, away)
  net.quiet(5000)
  bringBack(away)
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('remaining workers continue after the reconnect grace period', () => {
  const names = [...HONEST, 'w6', 'w7']
  const { net, record } = pool(names, [])
  net.submit(record, 60)
  net.quiet(1000)
  disconnectWorkers(net, names.slice(2))
  const begun = (): number => net.coordinator.jobs.get(ID)?.freshFrom ?? 0
  net.quiet(RECONNECT_GRACE_MS - 5000)
  const before = begun()
  net.quiet(25_000)
  expect(begun()).toBeGreaterThan(before)
})

it('audits in one class do not validate unverifiable results of another', () => {
  const honest = HONEST.slice(0, 4)
  const { net, record, claim } = pool(honest, ['x'])
  net.submit(record, 70)
  net.quiet(1000)
  const bringBack = disconnectWorkers(net, honest)
  claim('made up')
  net.run(60_000, job => job.live.openBatches.get('x') !== undefined && job.freshFrom >= 25)
  claim('usual')
  bringBack(honest)
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('claiming the class of a worker and leaving does not make it distrust the coordinator', () => {
  const net = withUsualHosts({ platforms: [] })
  net.addWorker('rare', { taskMs: 1000, slots: 4, network: 'rare', numericClass: 'rare' })
  net.addWorker('x', { taskMs: 1e8, slots: 8, network: 'x', numericClass: 'rare' })
  const record = simulatedJob(ID, { estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  net.quiet(500)
  net.submit(record, 30)
  net.run(5000)
  disconnectWorkers(net, ['x'])
  net.run(400_000)
  expect([record.state, unfairTo(net.worker('rare'), 'coordinator', net.now)]).toEqual(['COMPLETED', undefined])
})

it('withdrawing an offer while its bid stands moves no straggler into another class', () => {
  const { net, record } = pool(HONEST, ['x'])
  // One key delays all its chunks, and another keeps each round open.
  net.addWorker('late', { taskMs: 1e8, slots: 32, network: 'late', numericClass: 'usual' })
  net.addWorker('silent', { taskMs: 1e8, network: 'late', numericClass: 'usual' })
  const classes = new Set<string | undefined>()
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    const bidder = event.kind === 'message' && event.message.bid !== undefined ? event.peer : undefined
    if (bidder === 'silent') return
    handle(event)
    if (bidder === 'x') handle({ kind: 'message', peer: 'x', message: { refusal: { reason: reason('BUSY', '') } } })
    const job = net.coordinator.jobs.get(ID)
    for (const { numericClass } of job?.chunks.flatMap(({ attempts }) => attempts) ?? []) classes.add(numericClass)
    const isOut = job?.live.awards.has('x') === false && job.live.round?.bids.has('x') !== true
    if (event.kind === 'tick' && isOut) net.onWorker('x', { kind: 'offered', offered: net.worker('x').offered })
  }
  proveAll(net, record)
  net.quiet(100)
  net.submit(record, 40)
  net.run(600_000)
  expect([record.state, [...classes]]).toEqual(['COMPLETED', ['usual']])
})

it.each([[['wasm']], [[]]])(
  'attackers claiming the class of a coordinator with platforms %j leave no chunk stuck',
  platforms => {
    const net = withUsualHosts({ platforms, numericClass: 'rare' })
    net.addWorker('x0', { taskMs: 100, slots: 1, network: 'x0', numericClass: 'rare' })
    net.addWorker('x1', { taskMs: 100, slots: 1, network: 'x1', numericClass: 'rare', hides: true })
    const record = simulatedJob(ID, { estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
    net.quiet(500)
    net.submit(record, 12)
    net.run(1000)
    disconnectWorkers(net, ATTACKERS)
    net.run(200_000)
    expect([record.state, record.reason?.code]).toEqual(['COMPLETED', undefined])
  }
)

it('an attacker sharing the class of the coordinator with an honest worker leaves no chunk stuck', () => {
  const net = withUsualHosts({ platforms: [], numericClass: 'rare' })
  net.addWorker('rare', { taskMs: 1000, slots: 1, network: 'rare', numericClass: 'rare' })
  net.addWorker('x', { taskMs: 1e8, slots: 8, network: 'x', numericClass: 'rare' })
  const record = simulatedJob(ID, { estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  net.quiet(500)
  net.submit(record, 12)
  net.run(2000)
  disconnectWorkers(net, ['x'])
  net.run(200_000)
  expect([record.state, record.reason?.code]).toEqual(['COMPLETED', undefined])
})

it('an attacker alone in the class of the coordinator cannot stall chunks', () => {
  const net = withUsualHosts({ numericClass: 'rare' })
  net.addWorker('x', { taskMs: 1e9, slots: 4, network: 'x', numericClass: 'rare', priceLevel: 0 })
  const config = { replicas: undefined, estimate: 1, taskTimeout: 300 }
  const record = simulatedJob(ID, config, 500_000_000_000n, { determinism: 'class' })
  net.quiet(500)
  net.submit(record, 30)
  net.run(100_000)
  expect(record.state).toBe('COMPLETED')
})

it.each([[['a']], [['a', 'b', 'c']]])(
  'proven workers %j, each alone in its class, get no more work once they differ',
  names => {
    const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
    for (const name of names)
      net.addWorker(name, { taskMs: 1000, slots: 2, network: name, numericClass: name, bits: name })
    const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
    proveAll(net, record)
    net.quiet(500)
    net.submit(record, 40)
    net.quiet(60_000)
    expect([record.state, record.reason?.code, record.spent]).toEqual(['STALLED', 'NUMERIC_CLASS_DIFFERS', 0n])
    // the first audit of each falls on a random result of its batch
    expect(Math.max(...net.ran.values())).toBeLessThan(HAS_FRESH_SEED ? 30 : 15)
    expect(net.coordinator.incidents).toEqual([])
    // a worker that has differed must prove itself again, so one more host is not enough
    for (const name of ['a2', 'a3', 'a4'])
      net.addWorker(name, { taskMs: 1000, slots: 2, network: name, numericClass: 'a', bits: 'a' })
    net.run(120_000)
    expect(record.state).toBe('COMPLETED')
  }
)

it('bounds wasted runs when the only two hosts of a class disagree', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
  const rare = { taskMs: 1000, slots: 1, numericClass: 'rare' }
  net.addWorker('w', { ...rare, network: 'w' })
  net.addWorker('x', { ...rare, network: 'x', lies: () => true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  proveAll(net, record)
  net.quiet(500)
  net.submit(record, 4)
  net.quiet(60_000)
  expect([record.state, record.reason?.code]).toEqual(['STALLED', 'NUMERIC_CLASS_DIFFERS'])
  expect(net.coordinator.jobs.get(ID)?.chunks.flatMap(chunk => chunk.attempts).length).toBeLessThanOrEqual(8)
  for (const name of ['y', 'z']) net.addWorker(name, { ...rare, network: name })
  net.run(300_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('bounds runs of a nondeterministic chunk that alternates between two classes', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true, erratic: () => true })
  for (let i = 0; i < 8; i++) net.addWorker(`w${i}`, { taskMs: 100, network: `w${i}`, numericClass: `c${i % 2}` })
  const record = simulatedJob(ID, { replicas: undefined }, 50_000_000_000n, { determinism: 'class' })
  net.quiet(500)
  net.submit(record, 1)
  net.quiet(120_000)
  expect([record.state, record.reason?.code]).toEqual(['STALLED', 'NUMERIC_CLASS_DIFFERS'])
  expect(record.executions).toBeLessThan(60)
})

it('colluders that join the class of the coordinator in sequence cannot verify each other', () => {
  const net = withUsualHosts({ numericClass: 'rare' })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  const attacker = { taskMs: 50, slots: 8, numericClass: 'rare', coalition: 'x', lies: true }
  net.addWorker('x0', { ...attacker, taskMs: 3000, network: 'x0' })
  // A few passes make two agreeing workers credible.
  const apps = { [appClass(record.spec.app)]: { passes: 4, at: net.now } }
  for (const name of ATTACKERS) net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
  net.quiet(500)
  net.submit(record, 16)
  net.run(500)
  net.addWorker('x1', { ...attacker, network: 'x1' })
  net.run(200_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('an attacker joining the only worker in the class of the coordinator cannot stall the job', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'w0', unchecked: true })
  for (const name of HONEST) net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: name })
  net.addWorker('x', { taskMs: 50, network: 'x', numericClass: 'w0', lies: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  net.quiet(500)
  net.submit(record, 4)
  net.run(60_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('offline workers do not count towards an empty class name claimed by attackers', () => {
  const { net, record, claim } = pool([], ATTACKERS)
  for (const [place, name] of HONEST.entries())
    net.addWorker(name, { taskMs: 1500 + 50 * place, slots: 2, network: name, numericClass: 'usual' })
  net.quiet(100)
  net.submit(record, 50)
  net.quiet(4000)
  const bringBack = disconnectWorkers(net, HONEST)
  // No part of this claim applies to the job's platform.
  claim('; x')
  net.quiet(8000)
  bringBack(HONEST)
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})
