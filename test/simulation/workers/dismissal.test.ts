import { expect, it } from 'vitest'
import { addBid, openRound } from '../../../src/market/auction.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Two own workers in the middle of a job. */
function networkInMidJob(): SimulatedNetwork {
  const net = new SimulatedNetwork(1)
  for (const name of ['laptop', 'desktop']) net.addWorker(name, { taskMs: 2000 })
  net.quiet(100)
  for (const peer of ['laptop', 'desktop']) net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
  net.submit(simulatedJob(ID, { replicas: undefined }), 60)
  while (runningOn(net, 'laptop') === 0) net.quiet(100)
  return net
}

const runningOn = (net: SimulatedNetwork, peer: string): number => net.coordinator.workers.get(peer)?.inFlight.size ?? 0

it('a dismissed worker finishes its tasks and gets no more until readmitted', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'dismiss', peer: 'laptop', isDismissed: true })
  expect(runningOn(net, 'laptop')).toBeGreaterThan(0)
  while (runningOn(net, 'laptop') > 0) net.quiet(100)
  const earned = net.earned('laptop')
  net.quiet(10_000)
  expect(runningOn(net, 'laptop')).toBe(0)
  expect(net.earned('laptop')).toBe(earned)
  net.onCoordinator({ kind: 'dismiss', peer: 'laptop', isDismissed: false })
  net.run(600_000)
  expect(net.earned('laptop')).toBeGreaterThan(earned)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})

it('a worker dismissed while its bid is pending gets no award', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'dismiss', peer: 'laptop', isDismissed: true, immediately: true })
  const job = net.coordinator.jobs.get(ID)
  if (job === undefined) throw new Error('the job is gone')
  const bid = { worker: 'laptop', price: 1n, slots: 1, validUntil: Infinity }
  job.live.round = openRound(++job.roundNumber, net.now, ['laptop', 'silent'])
  addBid(job.live.round, bid, 1n)
  net.onCoordinator({ kind: 'dismiss', peer: 'laptop', isDismissed: true })
  while (job.live.round !== undefined) net.quiet(100)
  expect(job.live.awards.has('laptop')).toBe(false)
})

it('immediate dismissal reassigns running tasks', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'dismiss', peer: 'laptop', isDismissed: true, immediately: true })
  expect(runningOn(net, 'laptop')).toBe(0)
  net.run(600_000)
  expect(net.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', disputes: 0 })
})

it('a coordinator with a full disk stops leasing until space is freed', () => {
  const net = networkInMidJob()
  net.onCoordinator({ kind: 'disk', isFull: true })
  net.quiet(20_000)
  const job = net.coordinator.jobs.get(ID)
  expect(job?.record).toMatchObject({ state: 'STALLED', reason: { code: 'COORDINATOR_FULL' } })
  expect(runningOn(net, 'laptop')).toBe(0)
  net.onCoordinator({ kind: 'disk', isFull: false })
  net.run(600_000)
  expect(job?.record.state).toBe('COMPLETED')
})

it('a worker banned while its bid is pending gets no award', () => {
  const net = new SimulatedNetwork(1)
  net.addWorker('liar', { taskMs: 500, slots: 1, attests: () => new Uint8Array(64) })
  net.submit(simulatedJob(ID, { replicas: 1 }), 60)
  net.run(10_000, ({ record }) => record.strikes > 0)
  const job = net.coordinator.jobs.get(ID)
  if (job === undefined) throw new Error('the job is gone')
  const bid = { worker: 'liar', price: 1n, slots: 1, validUntil: Infinity }
  job.live.round = openRound(++job.roundNumber, net.now, ['liar', 'silent'])
  addBid(job.live.round, bid, 1n)
  net.run(10_000, ({ live }) => live.round === undefined)
  expect([job.record.strikes, job.live.awards.has('liar')]).toEqual([2, false])
})
