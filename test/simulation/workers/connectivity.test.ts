import { describe, expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HOUR = 3_600_000

describe('an honest worker', () => {
  it.each([
    { away: 'a minute', awayMs: 60_000 },
    { away: 'most of an hour', awayMs: 0.9 * HOUR }
  ])('that is offline for $away runs a one-hour task once', ({ awayMs }) => {
    const network = new SimulatedNetwork(1, { trusted: ['laptop'], platforms: [] })
    network.addWorker('laptop', { taskMs: HOUR })
    network.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 7200, estimate: 3600 }, 90_000_000_000n), 1)
    network.quiet(HOUR / 2)
    network.onCoordinator({ kind: 'peer-down', peer: 'laptop' })
    network.onWorker('laptop', { kind: 'peer-down', peer: 'coordinator' })
    network.quiet(awayMs)
    network.reconnect('laptop')
    network.run(3 * HOUR)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', executions: 1 })
  })

  it('gets no leases over a half-open connection and no backoff afterwards', () => {
    const network = new SimulatedNetwork(1, { trusted: ['laptop'], platforms: [] })
    network.addWorker('laptop', { taskMs: 1000 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 5)
    network.run(10_000, job => job.record.executions > 0)
    const laptop = network.workers.get('laptop') ?? expect.fail()
    const { record } = network.coordinator.jobs.get(ID) ?? expect.fail()
    const before = record.executions
    laptop.alive = false
    network.quiet(45_000)
    expect(record.executions).toBe(before)
    laptop.alive = true
    network.onCoordinator({ kind: 'peer-down', peer: 'laptop' })
    network.onWorker('laptop', { kind: 'peer-down', peer: 'coordinator' })
    network.reconnect('laptop')
    network.run(20_000)
    expect(record.state).toBe('COMPLETED')
  })
})
