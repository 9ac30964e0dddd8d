import { expect, it } from 'vitest'
import { newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const LAPTOPS = ['w0', 'w1']

/** Workers whose availability window always ends in 40 seconds. */
function withLaptops(taskMs: number, net = new SimulatedNetwork(1, { unchecked: true })): SimulatedNetwork {
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    for (const name of LAPTOPS)
      Object.assign(net.coordinator.workers.get(name)?.offer ?? {}, { freeUntil: net.now + 40_000 })
    handle(event)
  }
  for (const name of LAPTOPS) net.addWorker(name, { taskMs, slots: 1, network: name })
  net.quiet(300)
  return net
}

it('one slow untrusted worker does not exclude workers with short availability windows', () => {
  const net = withLaptops(1000)
  net.addWorker('sleeper', { taskMs: 50_000, slots: 1, network: 'sleeper' })
  net.quiet(300)
  const record = simulatedJob(ID, { replicas: 1, estimate: 1 })
  net.submit(record, 150)
  net.run(150_000)
  expect(net.ran.get('sleeper')).toBeGreaterThan(0)
  expect(record.state).toBe('COMPLETED')
})

it('calibration skewed by the app of a member does not exclude workers with short windows', () => {
  const net = withLaptops(1000)
  const calibration = { all: { kappa: 1, pace: 50, samples: 10, at: net.now }, apps: {} }
  for (const name of LAPTOPS) net.coordinator.reputations.set(name, { ...newWorkerReputation(name), calibration })
  const record = simulatedJob(ID, { replicas: 1, estimate: 1 })
  net.submit(record, 4)
  net.run(20_000)
  expect(record.state).toBe('COMPLETED')
})

it.each([[['friend']], [['s0', 's1']]])(
  'excludes workers whose window is shorter than the durations measured on %j',
  others => {
    const net = new SimulatedNetwork(1, { unchecked: true, trusted: ['friend'] })
    for (const name of others) net.addWorker(name, { taskMs: 50_000, slots: 5, cores: 5, network: name })
    net.submit(simulatedJob(ID, { replicas: 1 }, 100_000_000_000n), 100)
    net.quiet(60_000)
    withLaptops(50_000, net).quiet(5000)
    expect(net.coordinator.jobs.get(ID)?.live.explanations.get('w0')).toMatchObject([{ code: 'FREE_TIME_TOO_SHORT' }])
  }
)
