import { expect, it } from 'vitest'
import { attemptsIn } from '../../../src/coordinator/attempt.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it('an untrusted no-bid reason does not recall the results of other workers', () => {
  const net = new SimulatedNetwork(1)
  const onWorker = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    const announce = name === 'stranger' && event.kind === 'message' ? event.message.announce : undefined
    if (announce === undefined) return onWorker(name, event)
    const noBid = { jobId: ID, round: announce.round, reason: { code: 'NUMERIC_CLASS_DIFFERS', text: 'no' } }
    net.onCoordinator({ kind: 'message', peer: name, message: { noBid } })
  }
  for (const name of ['stranger', 'w0', 'w1']) net.addWorker(name, { taskMs: 1000, slots: 1 })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: undefined }), 4)
  const results = () =>
    net.coordinator.jobs.get(ID)?.chunks.flatMap(chunk => attemptsIn(chunk, 'COMMITTED', 'REVEALED')) ?? []
  // One worker has a result, and no verifier remains.
  net.quiet(200)
  net.workers.delete('w1')
  net.onCoordinator({ kind: 'peer-down', peer: 'w1' })
  net.onWorker('w0', { kind: 'drain' })
  net.quiet(30_000)
  expect(results()).not.toEqual([])
})

it.each(['offer', 'refusal'])('ineligible workers cannot stall a job by claiming to await payment: %s', kind => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  const onCoordinator = net.onCoordinator.bind(net)
  const reason = { code: 'CREDIT_LIMIT', text: 'it waits for its pay' }
  net.onCoordinator = event => {
    if (event.kind !== 'message' || !event.peer.startsWith('s') || event.message.offer === undefined)
      return onCoordinator(event)
    const offer = { ...event.message.offer, suspended: reason }
    onCoordinator({ ...event, message: kind === 'offer' ? { offer } : { refusal: { reason } } })
  }
  for (const name of ['w0', 'w1', 'w2']) net.addWorker(name, { taskMs: 1000, slots: 1, network: name })
  proveAll(net)
  for (const name of ['s0', 's1', 's2']) net.addWorker(name, { taskMs: 1000, slots: 1, network: name })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: undefined, trust: 'verified' }), 20)
  net.run(120_000)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})

it.each(['PURSE_EMPTY', 'MONTHLY_LIMIT', 'BUDGET_EXHAUSTED', 'made up'])(
  'an untrusted worker cannot set the stall reason to %s',
  code => {
    const net = new SimulatedNetwork(1)
    const onCoordinator = net.onCoordinator.bind(net)
    net.onCoordinator = event => {
      if (event.kind !== 'message' || event.message.bid === undefined) return onCoordinator(event)
      const noBid = { jobId: ID, round: event.message.bid.round, reason: { code, text: 'no' } }
      onCoordinator({ ...event, message: { noBid } })
    }
    net.addWorker('stranger', { taskMs: 1000, slots: 1 })
    net.quiet(500)
    net.submit(simulatedJob(ID, { replicas: 1 }), 4)
    net.quiet(10_000)
    expect(net.coordinator.jobs.get(ID)?.record.reason).toEqual({ code: 'NO_MATCHING_WORKER', text: 'no bid fits: no' })
  }
)
