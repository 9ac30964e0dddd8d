import { describe, expect, it } from 'vitest'
import { checkCoverageOf } from '../../../src/coordinator/verification/pipeline/coverage.ts'
import { isProven } from '../../../src/coordinator/verification/trust.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import { labJob } from './costs.ts'
import { addVolunteer, alike, HOUR, JOB, MINUTE, provenPool, storedChunks } from './pool.ts'
import { proveAll } from '../jobs.ts'
import type { SimulatedTask } from '../simulated-worker.ts'

describe.each([MINUTE, 2 * HOUR])('tasks of %i ms on proven volunteers', taskMs => {
  it('run about once, with a receipt that repeats the draws', async () => {
    const { network, record } = provenPool(taskMs, alike(3))
    network.submit(record, 120)
    network.run(200 * taskMs)
    expect(record.state).toBe('COMPLETED')
    expect(record.executions).toBeGreaterThan(122)
    expect(record.executions).toBeLessThan(138)
    const receipt = await receiptOf(network, JOB)
    expect(readReceipt(receipt).statement.decided).toBe(120)
    // 0.95 ** 59 is the first power below 5 %
    expect(checkCoverageOf(record)?.maxWrong).toBe(58)
    for (const { state } of network.workers.values())
      expect(state.records.get('coordinator')?.reputation).toMatchObject({ forged: 0, unexplained: 0 })
  })

  it('gets no result in from a machine that has broken since its last job', () => {
    const { network, record } = provenPool(taskMs, [...alike(4), { lies: true, taskMs: taskMs / 2 }])
    network.submit(record, 20)
    network.run(100 * taskMs)
    expect(record.state).toBe('COMPLETED')
    expect(network.wrong(JOB)).toEqual([])
    expect(network.earned('v4')).toBe(0n)
  })
})

it('states that all unchecked results of a small job may be wrong', () => {
  const { network, record } = provenPool(MINUTE, alike(3))
  network.submit(record, 15)
  network.run(100 * MINUTE)
  const coverage = checkCoverageOf(record)
  expect(coverage?.proven).toBeGreaterThan(5)
  expect(coverage?.maxWrong).toBe(coverage?.proven)
})

describe('a newcomer among proven volunteers', () => {
  it('needs one further run for each result, and is paid for all', () => {
    const { network, record } = provenPool(HOUR, alike(10))
    addVolunteer(network, 'new', { taskMs: HOUR })
    network.submit(record, 100)
    network.run(100 * HOUR)
    const chunks = storedChunks(network).filter(({ attempts }) => attempts[0]?.worker === 'new')
    expect(chunks.length).toBeGreaterThan(5)
    expect(chunks.every(({ attempts }) => attempts[0]?.state === 'SETTLED')).toBe(true)
    expect(chunks.filter(({ audit }) => audit === undefined).map(({ attempts }) => attempts.length)).toEqual(
      chunks.filter(({ audit }) => audit === undefined).map(() => 2)
    )
  })

  it('gets a proven accomplice caught that backs its forgeries', () => {
    // the accomplice is honest on its own chunks, so only the audits of its checks can find it
    const forged = new Set<number>()
    const { network, record } = provenPool(MINUTE, alike(3))
    addVolunteer(network, 'accomplice', { taskMs: MINUTE / 4, coalition: 'us', lies: ({ chunk }) => forged.has(chunk) })
    proveAll(network, record, 20)
    const lies = ({ chunk, epoch }: SimulatedTask): boolean => epoch === 1 && forged.add(chunk).size > 0
    for (let i = 0; i < 30; i++)
      network.schedule(network.now + i * MINUTE, () => {
        addVolunteer(network, `key${i}`, { taskMs: MINUTE / 4, coalition: 'us', lies })
        network.schedule(network.now + MINUTE, () => network.kill(`key${i}`))
      })
    network.submit(record, 250)
    network.run(400 * MINUTE)
    expect(record.state).toBe('COMPLETED')
    expect(network.coordinator.incidents.map(({ worker }) => worker)).toContain('accomplice')
    expect(network.wrong(JOB)).toEqual([])
  })
})

it("lets passes count for the owner's next app after two checked results, but not for a member's", () => {
  const provenAfter = (user: string): boolean => {
    const { network, record } = provenPool(MINUTE, alike(4))
    network.onCoordinator({ kind: 'top-up', user, amount: 10n ** 15n })
    network.submit(record, 20)
    network.run(HOUR)
    const next = { ...labJob('j-bbbbbbbbbbbbbbbb', MINUTE, { name: 'another' }), user }
    network.submit(next, 8)
    network.run(HOUR)
    expect(next.state).toBe('COMPLETED')
    return isProven(network.coordinator, network.coordinator.jobs.get(next.id) as Job, 'v0', network.now)
  }
  expect([provenAfter('local'), provenAfter('member')]).toEqual([true, false])
})
