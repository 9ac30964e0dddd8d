import { expect, it } from 'vitest'
import { addEphemeralWorker, revokeEphemeralWorkers } from '../../../src/coordinator/ephemeral.ts'
import { viewMachines } from '../../../src/coordinator/reports/views.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

const runningOn = (net: SimulatedNetwork, peer: string): number => net.coordinator.workers.get(peer)?.inFlight.size ?? 0
const listed = (net: SimulatedNetwork): string[] => viewMachines(net.coordinator, net.now).map(({ peer }) => peer)

/** Each worker has a token of its own name. */
function networkInMidJob(): SimulatedNetwork {
  const net = new SimulatedNetwork(1)
  for (const peer of ['leaves', 'stays']) {
    net.onCoordinator({ kind: 'transaction', apply: turn => addEphemeralWorker(turn, peer, peer, peer) })
    net.addWorker(peer, { taskMs: 2000 })
  }
  net.submit(simulatedJob(ID, { replicas: undefined }), 30)
  net.quiet(7000)
  expect(runningOn(net, 'leaves')).toBeGreaterThan(0)
  return net
}

it('forgets a drained worker and requeues its chunks without waiting for their leases', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'message', peer: 'leaves', message: { drain: {} } })
  net.onCoordinator({ kind: 'peer-down', peer: 'leaves' })
  expect(runningOn(net, 'leaves')).toBe(0)
  net.run(600_000)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  expect(listed(net)).toEqual(['stays'])
})

it('forgets a killed worker after a while', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'peer-down', peer: 'leaves' })
  net.quiet(LIMITS.ephemeralAbsenceMs / 2)
  expect(listed(net)).toEqual(['leaves', 'stays'])
  net.quiet(LIMITS.ephemeralAbsenceMs)
  expect(listed(net)).toEqual(['stays'])
  expect([...net.coordinator.ephemeral.keys()]).toEqual(['stays'])
})

it('gives no work to a revoked worker that stays connected', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'transaction', apply: turn => revokeEphemeralWorkers(turn, 'leaves') })
  expect(runningOn(net, 'leaves')).toBe(0)
  net.quiet(5000)
  expect(runningOn(net, 'leaves')).toBe(0)
  expect([...net.coordinator.ownMachines]).toEqual(['stays'])
})

it.each([0, 5])('runs %i other chunks, then stalls until a worker outlives the run that was cut off', others => {
  const net = new SimulatedNetwork(1)
  const join = (peer: string, lifetimeMs: number, taskMs = 30_000): void => {
    net.onCoordinator({ kind: 'transaction', apply: turn => addEphemeralWorker(turn, peer, peer, 'token') })
    net.addWorker(peer, { taskMs })
    Object.assign(net.worker(peer).config, {
      own: new Set([net.coordinator.self]),
      ephemeral: { workUntil: net.now + lifetimeMs }
    })
  }
  join('first', 20_000)
  net.submit(simulatedJob(ID, { replicas: undefined, parallel: 1 }), 1 + others)
  net.quiet(20_000)
  net.onCoordinator({ kind: 'message', peer: 'first', message: { drain: {} } })
  net.onCoordinator({ kind: 'peer-down', peer: 'first' })
  join('second', 20_000, 100)
  net.quiet(10_000)
  const record = net.coordinator.jobs.get(ID)?.record
  expect(record).toMatchObject({
    state: 'STALLED',
    verified: others,
    executions: 1 + others,
    reason: { text: expect.stringContaining('--lifetime') }
  })
  join('third', 60_000)
  net.run(60_000)
  expect(record).toMatchObject({ state: 'COMPLETED' })
})
