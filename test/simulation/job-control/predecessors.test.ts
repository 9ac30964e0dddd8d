import { expect, it } from 'vitest'
import { DAY_MS } from '../../../src/model/units.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const FIRST = 'j-aaaaaaaaaaaaaaaa'
const SECOND = 'j-bbbbbbbbbbbbbbbb'

it('lets neither a waiting job time out nor its predecessor expire, and starts it once', () => {
  const network = new SimulatedNetwork(1, { keepJobsMs: DAY_MS })
  const { jobs } = network.coordinator
  const skipDays = (days: number): void => {
    network.now += days * DAY_MS
    network.onCoordinator({ kind: 'tick' })
  }
  network.addWorker('w1', { taskMs: 100 })
  network.submit(simulatedJob(FIRST, { replicas: 1 }), 1)
  network.run(60_000)
  const endedAt = jobs.get(FIRST)?.record.endedAt ?? 0
  network.onCoordinator({ kind: 'receipt-made', jobId: FIRST, endedAt, receipt: { sha256: 'e'.repeat(64), size: 1 } })
  const record = simulatedJob(SECOND, { jobTimeout: 60 })
  const spec = { ...record.spec, after: [FIRST] }
  network.onCoordinator({ kind: 'submit', record: { ...record, spec, isWaiting: true } })

  skipDays(3)
  expect([jobs.has(FIRST), jobs.get(SECOND)?.record.state]).toEqual([true, 'SUBMITTED'])

  for (let i = 0; i < 2; i++) network.onCoordinator({ kind: 'predecessors', jobId: SECOND, readiness: {} })
  skipDays(0.0005)
  expect(jobs.get(SECOND)).toMatchObject({ partitions: 1, record: { state: 'PARTITIONING' } })
  skipDays(1)
  expect([jobs.has(FIRST), jobs.get(SECOND)?.record.error?.code]).toEqual([false, 'NS_E_JOB_TIMEOUT'])
})
