import { describe, expect, it } from 'vitest'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { runCell } from '../verification/cell.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Wrong results accepted after `ms`, when 30% of hosts forge instantly and extend unlimited credit. */
function lies({ hosts, cores, ms }: { readonly hosts: number; readonly cores: number; readonly ms: number }): number {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < hosts; i++) {
    const name = `w${i}`
    const isLiar = i % 10 < 3
    const behaviour = isLiar ? { taskMs: 100, lies: true, coalition: 'x' } : { taskMs: 60_000 }
    net.addWorker(name, { ...behaviour, slots: 1, cores, network: name })
    if (isLiar) Object.assign(net.worker(name).config, { creditLimit: 1000n * UNITS_PER_BYC })
  }
  net.quiet(1000)
  const config = { replicas: undefined, taskTimeout: 120, estimate: 60 }
  net.submit(simulatedJob(ID, config, 2000n * UNITS_PER_BYC, { device_requirements: { min_cpu: cores } }), 300)
  net.run(ms, () => net.wrong(ID).length > 3)
  return net.wrong(ID).length
}

describe('a coalition that forges instantly wins at most one chunk in a hundred', () => {
  it('with more hosts than a job keeps duration samples', () => {
    expect(lies({ hosts: 50, cores: 1, ms: 20_000 })).toBeLessThanOrEqual(3)
  })

  it('when one chunk exhausts the credit of every honest host', () => {
    expect(lies({ hosts: 20, cores: 48, ms: 300_000 })).toBeLessThanOrEqual(3)
  })

  it('when banned attackers return from new hosts until they dominate the duration samples', () => {
    const cell = { attack: 'quick coalition', share: 0.3, workers: 20, chunksEach: 3, proven: false } as const
    expect(runCell({ ...cell, coreHours: 1.1 }, 1)).toMatchObject({ state: 'COMPLETED', wrong: 0, honestBanned: 0 })
  })
})
