import { expect, it } from 'vitest'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([undefined, 1])('a stranger that sits on chunks stops no job where all are one host, replicas %s', replicas => {
  const net = new SimulatedNetwork(1)
  for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 1000, slots: 1, network: 'relayed' })
  net.addWorker('sitter', { taskMs: 1e9, slots: 4, priceLevel: 1, network: 'relayed' })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas, taskTimeout: 3600 }, 10n ** 11n), 6)
  net.run(60_000)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})
