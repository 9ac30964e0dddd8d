import { expect, it } from 'vitest'
import { viewMachines } from '../../../src/coordinator/reports/views.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

/** Two honest hosts, and a third whose keys may cheat once proven. */
function pool() {
  const net = new SimulatedNetwork(1, { unchecked: true })
  for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 100, slots: 1, network: name })
  let jobs = 0
  /** Runs a job with a new key of the third host. Returns whether its results entered audit batches. */
  const isProvenIn = (app: string, lies: boolean): boolean => {
    const [key, id] = [`key${jobs}`, `j-${'abcdefgh'.charAt(jobs++).repeat(16)}`]
    let isProven = false
    const isAlone = (chunk: number) => isProven && net.coordinator.jobs.get(id)?.chunks[chunk]?.quorum === 1
    net.addWorker(key, { taskMs: 50, slots: 1, network: 'third', lies: ({ chunk }) => lies && isAlone(chunk) })
    net.quiet(500)
    const record = simulatedJob(id, { replicas: undefined }, 90_000_000_000n, { name: app })
    net.submit(record, 250)
    net.run(600_000, ({ live: { openBatches }, record: { endedAt } }) => {
      isProven ||= openBatches.has(key)
      return endedAt !== undefined
    })
    expect([record.state, net.wrong(id)]).toEqual(['COMPLETED', []])
    net.workers.delete(key)
    net.onCoordinator({ kind: 'peer-down', peer: key })
    return isProven
  }
  return { net, isProvenIn }
}

it('a host penalty slows the proving of new keys, in all apps after penalties in two', () => {
  const { net, isProvenIn } = pool()
  expect(isProvenIn('first', true)).toBe(true)
  expect(isProvenIn('first', false)).toBe(false)
  expect(isProvenIn('second', true)).toBe(true)
  expect(isProvenIn('third', false)).toBe(false)
  expect(viewMachines(net.coordinator, net.now).filter(({ peer }) => peer.includes('third'))).toEqual([])
})
