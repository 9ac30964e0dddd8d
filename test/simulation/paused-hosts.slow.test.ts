import { expect, it } from 'vitest'
import { isHostName } from '../../src/verification/worker-reputation.ts'
import { proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([1, 2])('three liars of ten do not outvote one host while the leases of six run out (seed %i)', seed => {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  const until = net.now + 90_000
  for (let i = 0; i < 10; i++) {
    const liar = { taskMs: 500, slots: 4, network: `x${i}`, lies: () => net.now < until, coalition: 'x' }
    net.addWorker(i < 3 ? `x${i}k0` : `w${i}`, i < 3 ? liar : { taskMs: 1000, slots: 1, network: `w${i}` })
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
