import { describe, expect, it } from 'vitest'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { passesFor } from '../../../src/coordinator/verification/trust.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const WITH_REFERENCE = ['wasm', 'host']
const WITHOUT_REFERENCE = ['host']

/** Results with other bits are within the tolerance. The worker `x` is the fastest. */
async function run(bits: Record<string, string>, platforms: string[], replicas: number | undefined) {
  const net = new SimulatedNetwork(1, { platforms, unchecked: true, bits: 'right' })
  for (const [name, own] of Object.entries(bits))
    net.addWorker(name, { network: name, taskMs: name === 'x' ? 10 : 100, slots: 1, bits: own })
  net.quiet(1000)
  const record = simulatedJob(ID, { replicas }, 100_000_000_000n, { determinism: 'fuzzy' })
  net.submit(record, 40)
  net.run(600_000)
  net.quiet(1000)
  expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0, disputes: 0 })
  const { statement, chunks } = readReceipt(await receiptOf(net, ID))
  const ofX = chunks.flatMap(({ by }) => by.filter(({ worker }) => statement.workers[worker]?.peer === 'x'))
  // a receipt states the hash of a result only if another was delivered
  return { record, ranByX: ofX.length, deliveredOfX: ofX.filter(({ resultHash }) => resultHash === undefined).length }
}

it.each([
  ['the coordinator', WITH_REFERENCE],
  ['a third host', WITHOUT_REFERENCE]
])('delivers no value that one host changed within the tolerance, as %s runs it too', async (_, platforms) => {
  const { ranByX, deliveredOfX } = await run({ x: 'forged', a: 'right', b: 'right', c: 'right' }, platforms, 2)
  expect(ranByX).toBeGreaterThan(10)
  expect(deliveredOfX).toBe(0)
})

it.each([WITH_REFERENCE, WITHOUT_REFERENCE])(
  'needs no further runs once several hosts differ: %s',
  async (...platforms) => {
    const { record } = await run({ x: 'w', a: 'x', b: 'y', c: 'z' }, platforms, 2)
    expect(record.executions).toBeLessThan(2.2 * 40)
  }
)

it('finishes where no machine can make a further run, and does not favour the faster host', async () => {
  const { deliveredOfX } = await run({ x: 'one', a: 'other' }, WITHOUT_REFERENCE, 2)
  expect(deliveredOfX).toBeGreaterThan(8)
  expect(deliveredOfX).toBeLessThan(32)
})

function sampledRun(platforms: string[], isProven: boolean) {
  const net = new SimulatedNetwork(1, { platforms, unchecked: true, bits: 'right' })
  for (const [name, bits] of Object.entries({ x: 'shifted', a: 'right', b: 'right', c: 'right' }))
    net.addWorker(name, { network: name, taskMs: name === 'x' ? 10 : 100, slots: 1, bits })
  const record = simulatedJob(ID, { replicas: undefined, confidence: 99 }, 100_000_000_000n, { determinism: 'fuzzy' })
  if (isProven) proveAll(net, record)
  net.submit(record, 80)
  net.run(600_000)
  net.quiet(1000)
  expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
  return net
}

describe.each([WITH_REFERENCE, WITHOUT_REFERENCE])('a result that loses to an exact majority: %s', (...platforms) => {
  it('earns its worker no pass', () => {
    const { coordinator, now } = sampledRun(platforms, false)
    const job = findJob(coordinator, ID)
    expect(passesFor(coordinator, job, 'x', now)).toBe(0)
    expect(passesFor(coordinator, job, 'a', now)).toBeGreaterThan(10)
  })

  it('lets no unchecked result of its batch pass', async () => {
    const { statement, chunks } = readReceipt(await receiptOf(sampledRun(platforms, true), ID))
    const ofX = chunks.flatMap(({ by }) => by.filter(({ worker }) => statement.workers[worker]?.peer === 'x'))
    expect(ofX.length).toBeGreaterThan(10)
    expect(ofX.filter(({ resultHash }) => resultHash === undefined)).toEqual([])
  })
})
