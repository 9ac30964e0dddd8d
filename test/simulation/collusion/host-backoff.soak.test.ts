import { expect, it } from 'vitest'
import { isHostName } from '../../../src/verification/worker-reputation.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([1, 2])('three colluders of ten cannot outvote one host while the leases of six expire (seed %i)', seed => {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  const until = net.now + 90_000
  for (let i = 0; i < 10; i++) {
    const attacker = { taskMs: 500, slots: 4, network: `x${i}`, lies: () => net.now < until, coalition: 'x' }
    net.addWorker(i < 3 ? `x${i}k0` : `w${i}`, i < 3 ? attacker : { taskMs: 1000, slots: 1, network: `w${i}` })
  }
  proveAll(net)
  const [onWorker, onCoordinator] = [net.onWorker.bind(net), net.onCoordinator.bind(net)]
  const silentUntil = new Map<string, number>()
  net.onWorker = (name, event) => {
    if (event.kind === 'task-done' && /^w[3-8]/.test(name) && net.now < until) silentUntil.set(name, net.now + 15_000)
    onWorker(name, event)
  }
  net.onCoordinator = event => {
    if (event.kind !== 'message' || (silentUntil.get(event.peer) ?? 0) <= net.now) onCoordinator(event)
  }
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 60)
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
  expect([...net.coordinator.reputations.keys()].filter(isHostName).sort()).toEqual(['host x0', 'host x1', 'host x2'])
})

it.each([
  ['wait for their pay', false],
  ['have rejected the coordinator for its debts', true]
])('two proven colluders of seven cannot beat two unproven hosts while three %s', (_, rejects) => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n, { determinism: 'class' })
  const attemptsOf = (chunk: number) => net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts ?? []
  // A lucky audit cannot pass such a result.
  const lies = ({ chunk }: { chunk: number }): boolean => attemptsOf(chunk).some(({ worker }) => worker[0] === 'w')
  const usual = { taskMs: 1000, slots: 1, numericClass: 'k' }
  for (const name of ['x0', 'x1']) net.addWorker(name, { ...usual, network: name, lies, coalition: 'x' })
  proveAll(net, record)
  const unpaid = ['u0', 'u1', 'u2']
  for (const name of ['w0', 'w1', ...unpaid]) net.addWorker(name, { ...usual, network: name })
  const hear = net.onCoordinator.bind(net)
  const reason = { code: 'CREDIT_LIMIT', text: '' }
  net.onCoordinator = event => {
    // as if they had results in another job
    for (const name of unpaid) Object.assign(net.coordinator.workers.get(name) ?? {}, { undecidedAt: net.now })
    if (event.kind !== 'message' || event.message.bid === undefined || !unpaid.includes(event.peer)) return hear(event)
    const { jobId, round } = event.message.bid
    hear({ ...event, message: { noBid: { jobId, round, reason } } })
    if (rejects) hear({ ...event, message: { refusal: { reason } } })
  }
  net.quiet(500)
  net.submit(record, 8)
  net.run(40_000)
  expect([record.disputes > 0, net.wrong(ID)]).toEqual([true, []])
})
