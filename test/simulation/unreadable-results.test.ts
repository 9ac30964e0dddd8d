import { expect, it } from 'vitest'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const BUDGET = 90_000_000_000n

it.each([
  { determinism: 'self-checked', checker: 'check.wasm' },
  { determinism: 'fuzzy', comparator: 'like.wasm' }
] as const)(
  'a quick host whose results cannot be read has few chunks run at the coordinator: $determinism',
  manifest => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 2000, slots: 2, network: `host ${i}` })
    for (let i = 0; i < 3; i++)
      net.addWorker(`garbler${i}`, { taskMs: 50, slots: 4, garbles: true, bits: 'g', network: 'one' })
    net.quiet(500)
    const record = simulatedJob(ID, { replicas: undefined }, BUDGET, manifest)
    // checks take their time, one after the other
    const handle = net.onCoordinator.bind(net)
    const checks: Parameters<typeof handle>[0][] = []
    net.onCoordinator = event => {
      if (event.kind === 'results-checked') checks.push(event)
      else handle(event)
    }
    net.submit(record, 40)
    for (let i = 0; i < 1000 && record.state !== 'COMPLETED'; i++) {
      net.quiet(300)
      for (const event of checks.splice(0, 1)) handle(event)
    }
    expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(net.resultChecks.filter(verdict => verdict === 'failed').length).toBeLessThan(12)
  }
)
