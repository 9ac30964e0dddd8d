import { expect, it } from 'vitest'
import { ACCOMPLICES, declined } from '../accomplices.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

it('instant confirmations by accomplices cannot complete many short jobs ahead of an honest audit', () => {
  const net = new SimulatedNetwork(2, { unchecked: true })
  for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 60_000, slots: 1, network: `w${i}` })
  const lying = { taskMs: 5, lies: true, coalition: 'x' }
  net.addWorker('liar', { ...lying, slots: 256, network: 'liar', priceLevel: 10 })
  for (const name of ACCOMPLICES) net.addWorker(name, { ...lying, slots: 1, network: name, priceLevel: 4000 })
  proveAll(net)
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    // Reference runs also take a minute.
    if (event.kind === 'reference-done') return
    const id = event.kind === 'message' ? event.message.commit?.attempt : undefined
    if (event.kind !== 'message' || id === undefined || !ACCOMPLICES.includes(event.peer)) return handle(event)
    const attempts = net.coordinator.jobs.get(id.jobId)?.chunks[id.chunk]?.attempts
    const isCheck = attempts?.find(({ epoch }) => epoch === id.epoch)?.isCheck === true
    handle(isCheck ? event : declined(event.peer, id))
  }
  net.quiet(500)
  const ids = [...'abcdefghijklmnopqrstuvwxyz'].map(letter => `j-${letter.repeat(16)}`)
  for (const id of ids) net.submit({ ...simulatedJob(id, { replicas: undefined, estimate: 60 }), seed: id }, 12)
  net.run(2000)

  const ended = ids.filter(id => net.coordinator.jobs.get(id)?.record.state === 'COMPLETED')
  expect(net.ran.get('liar')).toBeGreaterThan(250)
  expect(ended.flatMap(id => net.wrong(id)).length).toBeLessThanOrEqual(25)
})
