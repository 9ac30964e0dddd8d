import { describe, expect, it } from 'vitest'
import { owesResults } from '../../../src/worker/availability.ts'
import { leaseAhead, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

describe('a draining worker', () => {
  it('declines queued leases immediately and completes running ones', () => {
    const network = new SimulatedNetwork(41)
    network.addWorker('w1', { taskMs: jobId => (jobId === ID ? 3000 : 60) })
    leaseAhead(network, 'w1')
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 0.001 }), 200)
    network.run(500)
    const state = network.workers.get('w1')?.state
    const held = [...(state?.attempts.values() ?? [])].map(({ id, state: at }) => ({ id, state: at }))
    const running = held.filter(attempt => attempt.state === 'RUNNING')
    expect(held.length).toBeGreaterThan(running.length)
    network.onWorker('w1', { kind: 'drain' })
    network.addWorker('w2', { taskMs: 1 })
    network.run(400)
    const job = network.coordinator.jobs.get(ID)
    const declined = held.filter(attempt => attempt.state === 'QUEUED')
    const again = declined.filter(
      ({ id }) => (job?.chunks[id.chunk]?.epoch ?? 0) > id.epoch || job?.chunks[id.chunk]?.state === 'DECIDED'
    )
    expect(again.length).toBeGreaterThan(0)
    expect(network.coordinator.workers.get('w1')?.inFlight.size).toBe(running.length)
    network.run(60_000)
    expect(job?.record.state).toBe('COMPLETED')
    expect(network.earned('w1')).toBeGreaterThan(0n)
    expect(state !== undefined && owesResults(state)).toBe(false)
  })
})

it('pays a worker that left while its short result waited for a check', () => {
  const network = new SimulatedNetwork(42, { platforms: [] })
  network.addWorker('leaver', { taskMs: 500 })
  network.addWorker('checker', { taskMs: 20_000 })
  network.run(500)
  const state = network.worker('leaver')
  const record = simulatedJob(ID, { replicas: 2 })
  network.submit(record, 1)
  network.run(10_000)
  expect([...state.attempts.values()]).toMatchObject([{ state: 'COMMITTED' }])
  network.onWorker('leaver', { kind: 'drain', stops: true })
  expect(owesResults(state)).toBe(true)
  network.run(1000)
  network.kill('leaver')
  network.run(600_000)
  expect([record.state, record.executions]).toEqual(['COMPLETED', 2])
  expect(network.earned('leaver')).toBeGreaterThan(0n)
})
