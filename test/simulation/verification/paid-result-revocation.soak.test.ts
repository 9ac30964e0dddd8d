import { describe, expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { CHUNKS } from '../../../src/coordinator/tables.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const CHUNK_COUNT = 160

/** Three proven workers. One is paid for a wrong result, then cheats on every task after its 21st and is detected. */
function withPaidWrongResult(): { readonly net: SimulatedNetwork; readonly record: JobRecord } {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined }, 90_000_000_000n)
  const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
  for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 2000, slots: 1 })
  net.addWorker('liar', {
    taskMs: 2000,
    slots: 1,
    network: 'one',
    asksForPay: true,
    lies: ({ ran }) => ran === 3 || ran > 20
  })
  for (const name of net.workers.keys())
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 100, apps })
  net.quiet(500)
  net.submit(record, CHUNK_COUNT)
  net.run(45_000)
  const [wrong = -1, ...others] = net.wrong(ID)
  expect(others).toEqual([])
  expect(net.coordinator.jobs.get(ID)?.chunks[wrong]?.state).toBe('DECIDED')
  return { net, record }
}

/** Delays `paid-read` events until the returned function is called. */
function holdReads(net: SimulatedNetwork): () => void {
  const handle = net.onCoordinator.bind(net)
  const held: CoordinatorEvent[] = []
  net.onCoordinator = event => {
    if (event.kind === 'paid-read') held.push(event)
    else handle(event)
  }
  return () => {
    net.onCoordinator = handle
    for (const event of held) handle(event)
  }
}

describe('a worker penalized after payment', () => {
  it('has its results re-verified but keeps its pay, and the receipt records both', async () => {
    const { net, record } = withPaidWrongResult()
    const earned = net.earned('liar')
    net.run(600_000)
    expect(record).toMatchObject({ state: 'COMPLETED', verified: CHUNK_COUNT, decided: CHUNK_COUNT })
    expect(net.wrong(ID)).toEqual([])
    expect(net.earned('liar')).toBeGreaterThanOrEqual(earned)
    const { statement, chunks } = readReceipt(await receiptOf(net, ID))
    expect(statement).toMatchObject({ paid: String(record.spent), risk: record.risk })
    expect(statement.workers.find(({ peer }) => peer === 'liar')?.paid).toBe(String(net.earned('liar')))
    expect(chunks.filter(({ revoked }) => revoked !== undefined).length).toBeGreaterThan(5)
  })

  it('loses no result confirmed by a proven worker', () => {
    const { net } = withPaidWrongResult()
    const stored = () =>
      net.written().flatMap(({ key, value = '' }) => (key.startsWith('chunk/') ? [CHUNKS.decode(value)] : []))
    const shared = stored().filter(
      ({ state, attempts }) => state === 'DECIDED' && attempts.length > 1 && attempts.some(a => a.worker === 'liar')
    )
    expect(shared).not.toEqual([])
    net.run(600_000)
    for (const { index, epoch } of shared) expect(stored()[index]).toMatchObject({ state: 'DECIDED', epoch })
  })

  it('is not paid for the same chunks again under another key', async () => {
    const { net } = withPaidWrongResult()
    net.addWorker('twin', { taskMs: 2000, slots: 1, network: 'one' })
    net.run(600_000)
    const { statement, chunks } = readReceipt(await receiptOf(net, ID))
    const twin = statement.workers.findIndex(({ peer }) => peer === 'twin')
    const ofTwin = chunks.filter(({ by }) => by.some(({ worker }) => worker === twin))
    expect(ofTwin).not.toEqual([])
    expect(ofTwin.filter(({ revoked }) => revoked !== undefined)).toEqual([])
  })

  it('blocks job completion until its results are reviewed', () => {
    const { net, record } = withPaidWrongResult()
    const release = holdReads(net)
    net.run(600_000)
    expect(record).toMatchObject({ state: 'RUNNING', verified: CHUNK_COUNT, doubted: ['one', 'liar'] })
    release()
    net.run(600_000)
    expect(record.state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
  })

  it.each(['before', 'after'])('is still re-verified if the job fails %s its chunks restart', async when => {
    const { net, record } = withPaidWrongResult()
    const release = when === 'before' ? holdReads(net) : undefined
    net.run(
      600_000,
      ({ record: { doubted, strikes } }) => strikes > 0 && (doubted !== undefined) === (when === 'before')
    )
    net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_DISK', message: 'full' } })
    net.quiet(100)
    release?.()
    expect(readReceipt(await receiptOf(net, ID)).statement.paid).toBe(String(record.spent))
    net.onCoordinator({ kind: 'retry', jobId: ID })
    net.run(600_000)
    expect(record.state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
    expect(readReceipt(await receiptOf(net, ID)).statement.paid).toBe(String(record.spent))
  })
})

it.each([true, false])(
  'revokes the wrong result of a departed key when a sibling key is penalized (paid: %s)',
  isPaid => {
    keepRegressionSeed()
    const net = new SimulatedNetwork(1, { unchecked: true })
    const record = simulatedJob(ID, { replicas: undefined }, 90_000_000_000n)
    const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
    for (const name of ['w0', 'w1', 'first', 'next'])
      net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 100, apps })
    for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 2000 })
    net.addWorker('first', { taskMs: 2000, network: 'one', lies: ({ ran }) => ran === 3 })
    net.quiet(500)
    net.submit(record, CHUNK_COUNT)
    net.run(25_000)
    net.onWorker('first', { kind: 'drain' })
    net.run(20_000)
    if (isPaid) net.onCoordinator({ kind: 'message', peer: 'first', message: { settleRequest: {} } })
    const states = net.wrong(ID).map(index => net.coordinator.jobs.get(ID)?.chunks[index]?.state)
    expect(states).toEqual([isPaid ? 'DECIDED' : 'VERIFIED'])
    net.addWorker('next', { taskMs: 2000, network: 'one', lies: ({ epoch }) => epoch === 1 })
    net.run(600_000)
    expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
  }
)
