import { describe, expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

const stateOf = (net: SimulatedNetwork, id = ID) => net.coordinator.jobs.get(id)?.record

describe('a user account', () => {
  it('covers verification without reserving the full task timeout', () => {
    const net = new SimulatedNetwork(1)
    for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 100 })
    // 1% of this budget is enough, but it would not cover ten minutes per task.
    net.submit(simulatedJob(ID, { replicas: undefined, taskTimeout: 600 }, 12_000_000_000n), 400)
    net.run(120_000)
    expect(stateOf(net)).toMatchObject({ state: 'COMPLETED', verified: 400 })
    expect(stateOf(net)?.spent).toBeLessThan(120_000_000n)
  })
})
