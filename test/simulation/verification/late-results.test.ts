import { expect, it } from 'vitest'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([
  { trusted: [], replicas: undefined },
  { trusted: ['slow'], replicas: undefined },
  { trusted: ['slow'], replicas: 1 }
])('a wrong result does not outweigh a late one without reference runs: %j', ({ trusted, replicas }) => {
  keepRegressionSeed()
  // With this seed no wrong result is audited.
  const net = new SimulatedNetwork(10, { platforms: [], trusted, unchecked: true })
  const record = simulatedJob(ID, { replicas, estimate: 1 }, 900_000_000_000n)
  const isCopyOfSlow = ({ chunk }: { chunk: number }): boolean =>
    net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts[0]?.worker === 'slow'
  for (let i = 0; i < 5; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `w${i}` })
  net.addWorker('slow', { taskMs: 20_000, slots: 4, network: 'slow' })
  // Its files arrive only after the slow worker has revealed.
  net.addWorker('liar', { taskMs: 1000, slots: 20, network: 'one', lies: isCopyOfSlow, sendsMs: 30_000 })
  proveAll(net, record)
  net.quiet(300)
  net.submit(record, 60)
  net.run(3_000_000)
  expect(record.state).toBe('COMPLETED')
  expect(net.coordinator.reputations.has('host slow')).toBe(false)
  expect(net.wrong(ID)).toEqual([])
  expect(net.notes).toContain('a late result differs from the decided one')
})
