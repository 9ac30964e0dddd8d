import { describe, expect, it } from 'vitest'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { BATCH_MS } from '../../../src/verification/audit-draw.ts'
import { SOAK } from '../../support/full.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

describe('job lifecycle', () => {
  it('runs every chunk twice and pays both agreeing workers', () => {
    const network = new SimulatedNetwork(1)
    for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 100 })
    network.submit(simulatedJob(ID), 30)
    network.run(600_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('COMPLETED')
    expect(job?.record.executions).toBe(60)
    expect(network.earned('w1') + network.earned('w2') + network.earned('w3')).toBe(job?.record.spent)
  })

  it.each([2, undefined])('completes a verified job within its parallelism limit (replicas: %s)', replicas => {
    const network = new SimulatedNetwork(24, { platforms: [] })
    for (let i = 0; i < 5; i++) network.addWorker(`w${i}`, { taskMs: 100 })
    network.submit(simulatedJob(ID, { replicas, parallel: 2 }), 10)
    let max = 0
    network.run(600_000, job => {
      max = Math.max(max, job.active.size)
      return job.record.state === 'COMPLETED'
    })
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(max).toBe(2)
  })

  it('does not wait for batches that the parallelism limit keeps from filling', () => {
    const network = new SimulatedNetwork(24)
    for (let i = 0; i < 5; i++) network.addWorker(`w${i}`, { taskMs: 100 })
    proveAll(network)
    network.submit(simulatedJob(ID, { replicas: undefined, parallel: 4 }), 20)
    network.run(BATCH_MS, job => job.record.state === 'COMPLETED')
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })

  it('strikes and bans a malicious worker and pays it nothing', () => {
    for (let seed = 1; seed <= (SOAK ? 20 : 3); seed++) {
      const network = new SimulatedNetwork(seed)
      for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 100 })
      network.addWorker('liar', { taskMs: 80, lies: true })
      network.submit(simulatedJob(ID), 30)
      network.run(600_000)
      const job = network.coordinator.jobs.get(ID)
      expect(job?.record.state, `seed ${seed}`).toBe('COMPLETED')
      expect(network.earned('liar')).toBe(0n)
      expect(network.coordinator.reputations.get('liar')?.struckBy?.times).toBe(2)
      expect(network.coordinator.incidents.every(incident => incident.worker === 'liar')).toBe(true)
    }
  })

  it('blames a malicious worker, not the operator or peer that it impersonates', () => {
    const network = new SimulatedNetwork(21)
    network.addWorker('w1', { taskMs: 100, operator: 'acme' })
    for (const name of ['w2', 'w3']) network.addWorker(name, { taskMs: 100 })
    network.addWorker('liar', { taskMs: 80, lies: true, operator: 'acme' })
    network.addWorker('mimic', { taskMs: 80, lies: true, operator: 'w2' })
    network.submit(simulatedJob(ID), 40)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    for (const honest of ['w1', 'w2', 'w3'])
      expect(network.coordinator.reputations.get(honest)?.strikes ?? []).toEqual([])
    for (const attacker of ['liar', 'mimic']) expect(network.earned(attacker)).toBe(0n)
  })

  it('settles a dispute by more votes when no reference run is possible', () => {
    const network = new SimulatedNetwork(3, { platforms: [] })
    for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 100 })
    network.addWorker('liar', { taskMs: 80, lies: true })
    network.submit(simulatedJob(ID), 30)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.earned('liar')).toBe(0n)
  })

  it('reassigns the chunks of a dead worker when its leases expire', () => {
    const network = new SimulatedNetwork(4)
    network.addWorker('w1', { taskMs: 1000 })
    network.addWorker('w2', { taskMs: 1000 })
    network.addWorker('mortal', { taskMs: 1000, diesAt: 1_004_000 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 30)
    network.run(600_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('COMPLETED')
    expect(job?.record.decided).toBe(30)
  })

  it('lets idle workers take over from a straggler', () => {
    const network = new SimulatedNetwork(5)
    network.addWorker('w1', { taskMs: 100 })
    network.addWorker('w2', { taskMs: 100 })
    network.addWorker('slow', { taskMs: 60_000 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 20)
    const start = network.now
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.now - start).toBeLessThan(30_000)
  })

  it('lets a worker that came after the last lease take over from a straggler', () => {
    const network = new SimulatedNetwork(22)
    network.addWorker('slow', { taskMs: 55_000 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    const start = network.now
    network.run(3000)
    expect(network.coordinator.jobs.get(ID)?.record.executions).toBe(1)
    network.addWorker('late', { taskMs: 100 })
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.now - start).toBeLessThan(15_000)
    expect(network.earned('late')).toBeGreaterThan(0n)
  })

  it('lets a third worker take over if the speculative copy also stalls', () => {
    const network = new SimulatedNetwork(23)
    network.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 300 }), 1)
    const start = network.now
    for (const name of ['holder', 'accomplice']) {
      network.addWorker(name, { taskMs: 10_000_000 })
      network.run(5000)
    }
    expect(network.coordinator.jobs.get(ID)?.record.executions).toBe(2)
    network.addWorker('honest', { taskMs: 100 })
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.now - start).toBeLessThan(30_000)
  })

  it('fails a chunk unpaid after app failures on two workers, without reference runs', () => {
    const network = new SimulatedNetwork(6, { platforms: [] })
    network.addWorker('w1', { taskMs: 100, failsWith: 'app' })
    network.addWorker('w2', { taskMs: 100, failsWith: 'app' })
    network.submit(simulatedJob(ID, { replicas: 1 }), 3)
    network.run(600_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('FAILED')
    expect(job?.record.error?.message).toContain('exited with code 3')
    expect(network.earned('w1')).toBe(0n)
  })

  it('avoids a worker with node failures', () => {
    const network = new SimulatedNetwork(7)
    network.addWorker('broken', { taskMs: 10, failsWith: 'node' })
    network.addWorker('w1', { taskMs: 100 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 10)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })

  it.each([
    ['NO_WORKERS', [] as string[], {}],
    ['TOO_FEW_WORKERS', ['w1'], {}]
  ])('stalls a blocked job with reason %s', (code, workers, config) => {
    const network = new SimulatedNetwork(8)
    for (const name of workers) network.addWorker(name, { taskMs: 100 })
    network.submit(simulatedJob(ID, config), 3)
    network.run(10_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('STALLED')
    expect(job?.record.reason?.code).toBe(code)
  })

  it('suggests adding an own worker when no worker may run a host command', () => {
    const network = new SimulatedNetwork(8)
    network.addWorker('w1', { taskMs: 100 })
    network.submit(simulatedJob(ID, {}, undefined, { platform: 'host', determinism: 'none' }), 3)
    network.run(10_000)
    const reason = network.coordinator.jobs.get(ID)?.record.reason
    expect(reason?.code).toBe('NO_MATCHING_WORKER')
    expect(reason?.text).toContain('only your own machines run: "nightshift up"')
  })

  it('stalls on an exhausted budget and refunds the remainder on abort', () => {
    const network = new SimulatedNetwork(9)
    network.addWorker('w1', { taskMs: 100 })
    network.submit(simulatedJob(ID, { replicas: 1 }, 250_000n), 10)
    network.run(20_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.reason?.code).toBe('BUDGET_EXHAUSTED')
    expect(job?.record.verified).toBe(2)
    network.onCoordinator({ kind: 'abort', jobId: ID })
    expect(network.escrow(ID)).toBe(0n)
  })

  it('resumes a stalled job when a worker joins', () => {
    const network = new SimulatedNetwork(10)
    network.submit(simulatedJob(ID, { replicas: 1 }), 3)
    network.run(5000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('STALLED')
    network.addWorker('w1', { taskMs: 100 })
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })

  it('replays a seed to the same trace', () => {
    const trace = (seed: number): string => {
      const network = new SimulatedNetwork(seed)
      for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 100 })
      network.addWorker('liar', { taskMs: 80, lies: true })
      network.submit(simulatedJob(ID), 20)
      network.run(600_000)
      return network.trace.digest('hex')
    }
    expect(trace(11)).toBe(trace(11))
    expect(trace(11)).not.toBe(trace(12))
  })
})
