import { describe, expect, it } from 'vitest'
import type { Attempt } from '../../../src/coordinator/attempt.ts'
import { CHUNKS, RESULTS } from '../../../src/coordinator/tables.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { strike } from '../../../src/coordinator/verification/pipeline/strikes.ts'
import { reason } from '../../../src/model/reasons.ts'
import { riskOfOne } from '../../../src/verification/credibility.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** A copy of the only chunk is leased after about two seconds. */
const LATE_MS = 10_000

/**
 * One chunk, a straggler, and an idle worker whose speculative copy finishes `apart` ms later (earlier if negative).
 */
function race(
  apart: number,
  first: Partial<WorkerBehaviour> = {},
  second: Partial<WorkerBehaviour> = {},
  platforms = ['wasm']
): SimulatedNetwork {
  const network = new SimulatedNetwork(70 + apart, { platforms })
  network.addWorker('first', { taskMs: LATE_MS, ...first })
  network.submit(simulatedJob(ID, { replicas: 1 }), 1)
  network.run(1500)
  network.addWorker('second', { taskMs: LATE_MS - 2300 + apart, ...second })
  network.run(600_000)
  return network
}

function attempts(network: SimulatedNetwork): readonly Attempt[] {
  const text = network.written().find(({ key }) => key === CHUNKS.key([ID, 0]))?.value
  return text === undefined ? [] : CHUNKS.decode(text).attempts
}

const APART = Array.from({ length: 60 }, (_, i) => i * 4 - 120)

describe('a speculative copy', () => {
  it('is paid if it matches, even if committed but unrevealed when the chunk was decided', () => {
    let both = 0
    for (const apart of APART) {
      const network = race(apart)
      const job = network.coordinator.jobs.get(ID)
      expect(job?.record).toMatchObject({ state: 'COMPLETED', executions: 2, disputes: 0 })
      const [a, b] = [network.earned('first'), network.earned('second')]
      expect(a + b).toBe(job?.record.spent)
      if (a > 0n && b > 0n) {
        both++
        for (const name of ['first', 'second']) expect(network.coordinator.reputations.get(name)?.passes, name).toBe(1)
      }
      for (const attempt of attempts(network))
        expect(
          attempt.commitment === undefined || attempt.state === 'SETTLED',
          `${attempt.worker}, ${apart} ms apart, is ${attempt.state}`
        ).toBe(true)
    }
    expect(both).toBeGreaterThan(0)
  })

  it('appears in the receipt as in the ledger and lowers the risk of the chunk', async () => {
    const both: number[] = []
    for (const apart of APART) {
      const network = race(apart)
      const {
        statement,
        chunks: [line]
      } = readReceipt(await receiptOf(network, ID))
      expect(BigInt(statement.paid)).toBe(network.coordinator.jobs.get(ID)?.record.spent)
      const paid = new Map(statement.workers.map(({ peer, paid }) => [peer, BigInt(paid)]))
      for (const name of ['first', 'second'])
        expect(paid.get(name) ?? 0n, `${name}, ${apart} ms apart`).toBe(network.earned(name))
      expect(line?.by).toHaveLength(paid.size)
      expect(line?.verified).toMatchObject({
        groups: paid.size,
        how: paid.size === 2 ? 'agreed' : 'single',
        risk: paid.size === 2 ? expect.any(Number) : riskOfOne(0)
      })
      if (paid.size === 2) both.push(line?.verified?.risk ?? Infinity)
      expect(statement.risk).toBe(network.coordinator.jobs.get(ID)?.record.risk)
    }
    expect(both.length).toBeGreaterThan(0)
    expect(Math.max(...both)).toBeLessThan(riskOfOne(0))
  })

  it('triggers a reference run if the results differ, whichever came first', () => {
    const disputes = new Set<number>()
    for (const apart of APART) {
      const network = race(apart, { lies: true })
      const job = network.coordinator.jobs.get(ID)
      expect(job?.record.state).toBe('COMPLETED')
      if (network.earned('first') > 0n && network.earned('second') > 0n)
        expect.unreachable('a lie and the truth are both paid')
      if (job?.record.disputes === 0) continue
      disputes.add(apart)
      expect(network.wrong(ID)).toEqual([])
      expect(network.earned('first')).toBe(0n)
      expect(network.earned('second')).toBeGreaterThan(0n)
      expect(network.coordinator.incidents.map(({ worker }) => worker)).toEqual(['first'])
    }
    expect(disputes.size).toBeGreaterThan(0)
  })

  it('causes no strike on a tie without reference runs', () => {
    let late = 0
    for (const apart of APART) {
      const network = race(apart, { lies: true }, {}, [])
      expect(network.coordinator.incidents.map(({ worker }) => worker)).toEqual([])
      if (attempts(network).some(({ state }) => state === 'REJECTED')) late++
    }
    expect(late).toBeGreaterThan(0)
  })

  it('leaves the first result intact if its worker is banned during the reference run', () => {
    const lost: (string | undefined)[] = []
    for (const apart of APART) {
      const network = new SimulatedNetwork(70 + apart)
      network.addWorker('first', { taskMs: LATE_MS })
      network.submit(simulatedJob(ID, { replicas: 1 }), 1)
      network.run(1500)
      network.addWorker('second', { taskMs: LATE_MS - 2300 + apart, lies: true })
      const job = network.coordinator.jobs.get(ID)
      for (let i = 0; i < 20_000 && job?.record.disputes === 0 && job.record.state === 'RUNNING'; i++) network.run(1)
      const contradicted = job?.chunks[0]?.attempts.find(
        ({ state, worker }) => state === 'REVEALED' && worker === 'first'
      )
      if (contradicted === undefined) continue
      const turn = new Turn(network.coordinator, network.now)
      for (const epoch of [8, 9])
        strike(turn, {
          at: network.now,
          worker: 'second',
          jobId: ID,
          chunk: 0,
          epoch,
          reason: reason('WRONG_RESULT', 'of another job')
        })
      network.run(600_000)
      expect(job?.record).toMatchObject({ state: 'COMPLETED' })
      lost.push(network.written().find(({ key }) => key === RESULTS.key([ID, 0]))?.value)
    }
    expect(lost.length).toBeGreaterThan(0)
    expect(lost).not.toContain('[]')
  })

  it('does not delay the job if never revealed', () => {
    let late = 0
    for (const apart of APART) {
      const network = race(apart, {}, { hides: true })
      const job = network.coordinator.jobs.get(ID)
      expect(job?.record.state).toBe('COMPLETED')
      expect(network.earned('second')).toBe(0n)
      expect((job?.record.endedAt ?? 0) - 1_000_000).toBeLessThan(LATE_MS + 3500)
      if (network.earned('first') > 0n && (network.ran.get('second') ?? 0) > 0) late++
    }
    expect(late).toBeGreaterThan(0)
  })

  it('never exceeds the budget', () => {
    const network = new SimulatedNetwork(75)
    network.addWorker('first', { taskMs: LATE_MS })
    network.submit(simulatedJob(ID, { replicas: 1 }, 150_000n), 1)
    network.run(1500)
    network.addWorker('second', { taskMs: 100 })
    network.run(600_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record).toMatchObject({ state: 'COMPLETED', executions: 1 })
    expect(job?.record.spent).toBeLessThanOrEqual(150_000n)
  })

  it('uses every free slot, so a few hoarders cannot delay a job for long', () => {
    const endsAfterMs = (hoarders: number): number => {
      const network = new SimulatedNetwork(76, { platforms: [] })
      for (let i = 0; i < 6; i++) network.addWorker(`honest ${i}`, { taskMs: 2000, slots: 4, network: `host ${i}` })
      for (let i = 0; i < hoarders; i++)
        network.addWorker(`hoarder ${i}`, { taskMs: 600_000, slots: 100, network: `hoarding host ${i}` })
      network.submit(simulatedJob(ID, { replicas: undefined }, 1_000_000_000_000n), 100)
      network.run(600_000)
      const record = network.coordinator.jobs.get(ID)?.record
      expect(record?.state).toBe('COMPLETED')
      return (record?.endedAt ?? Infinity) - 1_000_000
    }
    expect(endsAfterMs(2)).toBeLessThan(3 * endsAfterMs(0))
  })
})

it.each([4, 100])('three of seven unproven hosts hoarding up to %i chunks do not stall a job', slots => {
  const network = new SimulatedNetwork(77, { platforms: [], unchecked: true })
  for (let i = 0; i < 4; i++) network.addWorker(`w${i}`, { taskMs: 2000, slots: 4, network: `192.0.2.${i}` })
  for (let i = 0; i < 3; i++) network.addWorker(`x${i}`, { taskMs: 1e9, slots, network: `198.51.100.${i}` })
  network.quiet(500)
  network.submit(simulatedJob(ID, { replicas: undefined, taskTimeout: 3600 }, 1_000_000_000_000n), 40)
  network.run(200_000)
  expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})
