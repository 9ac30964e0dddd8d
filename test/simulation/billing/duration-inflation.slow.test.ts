import { expect, it } from 'vitest'
import { openAttempts } from '../../../src/coordinator/attempt.ts'
import { ACCOMPLICES } from '../accomplices.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HONEST = ['w0', 'w1', 'w2', 'w3', 'w4']
const UNITS_PER_SECOND = 1e6

function secondsPaid(net: SimulatedNetwork, replicas: number, chunkCount: number): number {
  const record = simulatedJob(ID, { replicas, estimate: 1 }, 900_000_000_000n)
  net.quiet(300)
  net.submit(record, chunkCount)
  net.run(3_000_000)
  expect(record.state).toBe('COMPLETED')
  return Number(record.spent) / UNITS_PER_SECOND
}

it.each([2, 3])('two colluders are not paid for inflated run times with %i replicas', replicas => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  for (const name of HONEST) net.addWorker(name, { taskMs: 1000, slots: 1, network: name })
  for (const name of ACCOMPLICES) net.addWorker(name, { taskMs: 25_000, slots: 40, cores: 40, network: name })
  expect(secondsPaid(net, replicas, 100)).toBeLessThan(4 * replicas * 100)
})

it('a chunk that is slow on all its workers is paid in full', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const hasLong = (name: string): boolean =>
    openAttempts(net.coordinator.jobs.get(ID)?.chunks[19] ?? { attempts: [] }).some(({ worker }) => worker === name)
  for (const name of HONEST)
    net.addWorker(name, { taskMs: () => (hasLong(name) ? 55_000 : 100), slots: 1, network: name })
  expect(secondsPaid(net, 2, 20)).toBeGreaterThan(2 * 55)
})
