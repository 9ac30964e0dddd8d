import { expect, it } from 'vitest'
import { proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Ten hosts and a coordinator that cannot run the app. So many say that it fails, and one has a bad line. */
function sabotaged(failing: number, trusted: readonly string[]): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { platforms: [], trusted, unchecked: true })
  for (let i = 0; i < 9; i++) {
    const how = i < failing ? ({ taskMs: 1, slots: 8, failsWith: 'app' } as const) : { taskMs: 1000, slots: 1 }
    net.addWorker(`w${i}`, { network: `w${i}`, ...how })
  }
  net.addWorker('far', { network: 'far', taskMs: 1000, slots: 1, failsWith: 'transport', failures: 4 })
  proveAll(net)
  return net
}

it.each([
  [3, []],
  [2, ['far']]
])('%i hosts of ten fail no chunk whose input does not get to another one (%j trusted)', (failing, trusted) => {
  const net = sabotaged(failing, trusted)
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 40)
  net.run(120_000)
  expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
})
