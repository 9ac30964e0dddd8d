import { expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** A simulated worker has 10,000 MiB, so two inputs fit in the half available to an untrusted coordinator. */
const INPUT_BYTES = 2000 * 1024 ** 2

it('limits concurrent leases to the disk capacity of the worker', () => {
  const net = new SimulatedNetwork(1, { trusted: ['small'] })
  net.addWorker('small', { taskMs: 1000, slots: 4, network: 'one' })
  const onWorker = net.onWorker.bind(net)
  net.onWorker = (name, event) => onWorker(name, event.kind === 'peer-up' ? { ...event, network: 'other' } : event)
  net.submit(simulatedJob(ID, { replicas: 1 }), 8, INPUT_BYTES)
  net.run(60_000)

  expect(net.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', executions: 8 })
})
