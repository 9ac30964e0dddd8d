import { expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([undefined, 1])('a hoarder does not stall a job when all workers share one host (replicas %s)', replicas => {
  const net = new SimulatedNetwork(1)
  for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 1000, slots: 1, network: 'relayed' })
  net.addWorker('sitter', { taskMs: 1e9, slots: 4, priceLevel: 1, network: 'relayed' })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas, taskTimeout: 3600 }, 10n ** 11n), 6)
  net.run(60_000)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})

it.each([1, 2])('a host cannot hold a chunk by passing it between keys (replicas %i)', replicas => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 1000, slots: 1, network: name })
  for (let i = 0; i < 15; i++) net.addWorker(`key${i}`, { taskMs: 1e9, slots: 1, priceLevel: 1, network: 'one' })
  net.quiet(500)
  const record = simulatedJob(ID, { replicas }, 10n ** 11n)
  net.submit(record, 1)
  // Each key declines the chunk before it counts as a straggler.
  for (let i = 0; i < 12; i++) {
    net.run(1000)
    for (const { worker, epoch } of net.coordinator.jobs.get(ID)?.chunks[0]?.attempts ?? []) {
      const decline = { attempt: { jobId: ID, chunk: 0, epoch }, reason: { code: 'NOT_AS_BID', text: '' } }
      if (worker.startsWith('key')) net.onCoordinator({ kind: 'message', peer: worker, message: { decline } })
    }
  }
  expect(record.state).toBe('COMPLETED')
})
