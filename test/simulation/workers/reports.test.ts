import { describe, expect, it } from 'vitest'
import { coordinatorMetrics } from '../../../src/api/metrics.ts'
import type { CoordinatorAccess } from '../../../src/coordinator/access/coordinator-access.ts'
import { offlineMachines } from '../../../src/coordinator/reports/views.ts'
import { coordinatorGauges } from '../../../src/coordinator/reports/metrics.ts'
import { viewMachines } from '../../../src/coordinator/reports/views.ts'
import { workerStatus } from '../../../src/worker/reports.ts'
import { SAMPLES } from '../../network/support/samples.ts'
import { leaseAhead, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

describe('worker reports', () => {
  it('sanitize names and list disconnected workers', () => {
    const network = new SimulatedNetwork(41)
    network.addWorker('w1', { taskMs: 10 })
    Object.assign(network.worker('w1').config, { name: 'nas\u001b[31m <b>' })
    network.quiet(2000)
    expect(viewMachines(network.coordinator, network.now)).toMatchObject([
      { peer: 'w1', name: 'nas31m b', connected: true, since: expect.any(Number) }
    ])
    expect(offlineMachines(network.coordinator, network.now)).toEqual([])
    const left = network.now
    network.onCoordinator({ kind: 'peer-down', peer: 'w1' })
    network.quiet(5000)
    const missing = { peer: 'w1', name: 'nas31m b', since: left, own: false }
    expect(offlineMachines(network.coordinator, network.now)).toEqual([missing])
    expect(viewMachines(network.coordinator, network.now)).toMatchObject([{ connected: false, since: left }])
    expect(
      network.written().filter(({ key, value }) => key.includes('machine') && value?.includes('nas31m b'))
    ).not.toEqual([])
  })

  it('retain own workers however many untrusted peers connect', () => {
    const network = new SimulatedNetwork(41)
    network.onCoordinator({ kind: 'own-machine', peer: 'joined', isOwn: true, name: 'attic' })
    network.onCoordinator({ kind: 'own-machine', peer: 'nameless', isOwn: true })
    const offer = SAMPLES.find(message => message.offer !== undefined) ?? {}
    for (let key = 0; key < 5100; key++) {
      const peer = `stranger-${key}`
      network.onCoordinator({ kind: 'peer-up', peer, role: 'worker' })
      network.onCoordinator({ kind: 'message', peer, message: offer })
      network.onCoordinator({ kind: 'peer-down', peer })
    }
    network.quiet(1000)
    const listed = viewMachines(network.coordinator, network.now)
    expect(listed.filter(({ own }) => own)).toMatchObject([{ peer: 'joined', name: 'attic' }, { peer: 'nameless' }])
    expect(listed.length).toBeLessThan(5100)
    expect(offlineMachines(network.coordinator, network.now)[0]).toMatchObject({ name: 'attic', own: true })
  })

  it('show no more running tasks than slots', () => {
    const network = new SimulatedNetwork(41)
    network.addWorker('w1', { taskMs: jobId => (jobId === ID ? 3000 : 60) })
    leaseAhead(network, 'w1')
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 0.001 }), 200)
    network.run(500)
    const worker = network.worker('w1')
    const handedOver = [...worker.attempts.values()].filter(({ state }) => state === 'RUNNING').length
    expect(handedOver).toBeGreaterThan(1)
    const { running, queued } = workerStatus(worker, network.now)
    expect(running).toHaveLength(1)
    expect(queued).toBe(worker.attempts.size - 1)
  })

  it('export worker, queue and stall metrics to Prometheus', async () => {
    const network = new SimulatedNetwork(41)
    network.submit(simulatedJob(ID, { replicas: 1 }), 7)
    network.quiet(30_000)
    const access = { gauges: () => coordinatorGauges(network.coordinator, 0) } as CoordinatorAccess
    const lines = (await coordinatorMetrics({ coordinator: access }).metrics()).split('\n')
    for (const line of ['workers_connected 0', 'jobs_stalled{reason="NO_WORKERS"} 1', 'chunks_queued{user="local"} 7'])
      expect(lines).toContain(`nightshift_coordinator_${line}`)
  })
})
