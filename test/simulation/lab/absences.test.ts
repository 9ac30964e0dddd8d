import { expect, it } from 'vitest'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { addVolunteer, alike, HOUR, JOB, MINUTE, provenPool, storedChunks } from './pool.ts'
import { labJob, labNetwork } from './costs.ts'

it('checks and pays the results of a volunteer who left before their batch closed', () => {
  const network = new SimulatedNetwork(1)
  const durations = [2000, 3100, 2400, 3700, 2900]
  network.addWorker('only', {
    taskMs: () => durations[network.ran.get('only') ?? 0] ?? 2500,
    slots: 1,
    network: 'home'
  })
  proveAll(network)
  const record = simulatedJob(JOB, { replicas: undefined, estimate: 3 })
  network.submit(record, 10)
  network.quiet(22_000)
  const finished = network.ran.get('only') ?? 0
  const bringBack = disconnectWorkers(network, ['only'])
  network.quiet(2 * MINUTE)
  bringBack(['only'])
  network.run(MINUTE)
  expect(finished).toBeGreaterThan(5)
  expect(record.state).toBe('COMPLETED')
  expect(storedChunks(network).map(({ attempts }) => attempts[0]?.state)).toEqual(Array(10).fill('SETTLED'))
})

it('lets a machine continue its task after a night, while others have work', () => {
  const { network, record } = provenPool(2 * HOUR, alike(3))
  network.submit(record, 30)
  network.quiet(HOUR)
  network.sleep('v0', 20 * HOUR)
  network.run(100 * HOUR)
  const [first] = storedChunks(network).filter(({ attempts }) => attempts[0]?.worker === 'v0')
  expect(record.state).toBe('COMPLETED')
  expect(first?.attempts[0]?.state).toBe('SETTLED')
  expect(record.lost ?? []).toEqual([])
})

it('does not wait for that machine at the end of a job', () => {
  const { network, record } = provenPool(2 * HOUR, alike(3))
  network.submit(record, 3)
  network.quiet(HOUR)
  network.sleep('v0', 20 * HOUR)
  network.run(12 * HOUR)
  expect(record.state).toBe('COMPLETED')
})

it('pays a newcomer whose machine sleeps while its result is checked', () => {
  const network = labNetwork(1, HOUR, { platforms: [] })
  addVolunteer(network, 'early', { taskMs: HOUR })
  for (const name of ['b', 'c', 'd', 'e', 'f']) addVolunteer(network, name, { taskMs: 1.5 * HOUR })
  const record = labJob(JOB, HOUR)
  network.submit(record, 6)
  network.run(10 * HOUR, () => network.ran.has('early'))
  network.quiet(MINUTE)
  network.sleep('early', 23 * HOUR)
  network.quiet(22 * HOUR)
  const finished = storedChunks(network).flatMap(({ attempts }) =>
    attempts.filter(it => it.worker === 'early' && it.commitment)
  )
  expect(finished.map(({ state }) => state)).toEqual(['SETTLED'])
})
