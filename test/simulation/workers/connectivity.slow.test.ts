import { describe, expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

describe('an honest worker', () => {
  it('is not blocked on payment when results have thousands of files', () => {
    const files = Array.from({ length: 3000 }, (_, i) => ({
      path: `${'folder/'.repeat(70)}${i}.bin`,
      size: 1,
      sha256: i.toString(16).padStart(64, '0')
    }))
    const network = new SimulatedNetwork(2, { trusted: ['w'], platforms: [], unchecked: true })
    network.addWorker('w', { taskMs: 2000, shows: () => files })
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 2 }), 24)
    network.run(10 * 60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })
})
