import { describe, expect, it } from 'vitest'
import { UNITS_PER_BYC } from '../../src/model/bytechip.ts'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'
import { runCell } from './verification/cell.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Wrong results after so long, where three hosts of ten make theirs up at once and give any credit. */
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

describe('a coalition that lies at once has at most one chunk of a hundred', () => {
  it('among more hosts than a job keeps durations', () => {
    expect(lies({ hosts: 50, cores: 1, ms: 20_000 })).toBeLessThanOrEqual(3)
  })

  it('where one chunk uses up the credit of all others', () => {
    expect(lies({ hosts: 20, cores: 48, ms: 300_000 })).toBeLessThanOrEqual(3)
  })

  it('where those that are banned come back from other hosts, until they have shown most times', () => {
    const cell = { attack: 'quick coalition', share: 0.3, workers: 20, chunksEach: 3, proven: false } as const
    expect(runCell({ ...cell, coreHours: 1.1 }, 1)).toMatchObject({ state: 'COMPLETED', wrong: 0, honestBanned: 0 })
  }, 300_000)
})
