import { expect, it } from 'vitest'
import { attemptsIn } from '../../src/coordinator/attempt.ts'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it('the reason that a stranger gives for not bidding has no results of others taken back', () => {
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
  const results = () => net.coordinator.jobs.get(ID)?.chunks.flatMap(chunk => attemptsIn(chunk, 'COMMITTED')) ?? []
  // one has a result, and none is left to check it
  net.quiet(200)
  net.workers.delete('w1')
  net.onCoordinator({ kind: 'peer-down', peer: 'w1' })
  net.onWorker('w0', { kind: 'drain' })
  net.quiet(30_000)
  expect(results()).not.toEqual([])
})
