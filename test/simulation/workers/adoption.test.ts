import { expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const MINUTE = 60_000

/** A laptop goes offline five minutes into the only chunk, which takes it half an hour. */
function afterDisconnection(trusted: readonly string[]) {
  const network = new SimulatedNetwork(1, { trusted, platforms: [] })
  network.addWorker('laptop', { taskMs: 30 * MINUTE, network: 'home' })
  const record = simulatedJob(ID, { replicas: 1, taskTimeout: 7200, estimate: 1800 }, 900_000_000_000n)
  network.submit(record, 1)
  network.quiet(5 * MINUTE)
  network.onCoordinator({ kind: 'peer-down', peer: 'laptop' })
  network.onWorker('laptop', { kind: 'peer-down', peer: 'coordinator' })
  const attempts = () => network.coordinator.jobs.get(ID)?.chunks[0]?.attempts.map(({ state }) => state)
  return { network, record, attempts }
}

it.each([{ trusted: ['laptop'] }, { trusted: [] }])('adopts a result that is hours late: %j', ({ trusted }) => {
  const { network, record, attempts } = afterDisconnection(trusted)
  network.quiet(100 * MINUTE)
  expect(attempts()).toEqual(['EXPIRED'])
  network.reconnect('laptop')
  network.run(5 * MINUTE)
  expect(record).toMatchObject({ state: 'COMPLETED', executions: 1 })
})

it('does not copy the chunk during a short outage', () => {
  const { network, record } = afterDisconnection(['laptop', 'idle'])
  network.addWorker('idle', { taskMs: 30 * MINUTE, network: 'office' })
  network.quiet(3 * MINUTE)
  network.reconnect('laptop')
  network.run(25 * MINUTE)
  expect(record).toMatchObject({ state: 'COMPLETED', executions: 1 })
})

it('neither adopts nor punishes a worker that returns after another has revealed', () => {
  const { network, record, attempts } = afterDisconnection([])
  network.addWorker('other', { taskMs: MINUTE, network: 'office', sendsMs: 5 * MINUTE })
  network.run(60 * MINUTE, job => job.chunks[0]?.attempts[1]?.result !== undefined)
  network.reconnect('laptop')
  network.quiet(MINUTE)
  expect(attempts()?.[0]).toBe('EXPIRED')
  network.run(60 * MINUTE)
  expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
})
