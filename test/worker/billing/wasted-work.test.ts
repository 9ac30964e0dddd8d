import { beforeEach, describe, expect, it } from 'vitest'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { reason } from '../../../src/model/reasons.ts'
import type { TaskResult } from '../../../src/worker/state.ts'
import { Bench, JOB } from '../bench.ts'

const HOUR_MS = 3_600_000

describe('unpaid work whose result can leak through logs', () => {
  let bench: Bench
  beforeEach(() => {
    bench = new Bench()
    bench.meet(0, '', '203.0.113.7')
  })

  /** One BYC for an hour. */
  const lease = (chunk: number) => {
    bench.bid(UNITS_PER_BYC, HOUR_MS)
    return bench.lease(chunk, UNITS_PER_BYC, 1, { mostMs: HOUR_MS })
  }
  const fail = (chunk: number, wallMs: number, more: Partial<TaskResult & { ok: false }> = {}): void => {
    const usage = { wallMs, cpuMs: wallMs, peakMemoryBytes: 1 }
    const failure = { failureClass: 'app', code: 'EXIT_NONZERO', message: '', exitCode: 1, stderrTail: '42' } as const
    const result = { ok: false, ...failure, usage, ...more } as const
    bench.turn({ kind: 'task-done', key: `${bench.peer}/${JOB}/${chunk}/1`, content: [], result })
  }
  const recall = (chunk: number): void =>
    void bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 }, reason: reason('JOB_ENDED', '') } })

  it.each<[string, (chunk: number) => void]>([
    ['fail', chunk => fail(chunk, HOUR_MS)],
    [
      'print their result and then write too much',
      chunk => fail(chunk, HOUR_MS, { code: 'OUTPUT_EXCEEDED', givenBack: reason('DISK_TOO_SMALL', '') })
    ],
    [
      'print their result and are then preempted by an older one',
      chunk => fail(chunk, HOUR_MS, { code: 'CANCELLED', givenBack: reason('BUSY', '') })
    ],
    ['are recalled while they run', chunk => [recall(chunk), fail(chunk, HOUR_MS)]],
    ['are recalled as they end', chunk => [recall(chunk), bench.finish(chunk, HOUR_MS)]],
    ['have a result that is never asked for', chunk => [bench.finish(chunk, HOUR_MS), recall(chunk)]]
  ])('is capped at four times the credit limit when tasks %s', (_, end) => {
    for (let chunk = 0; chunk < 4; chunk++) {
      expect(lease(chunk)?.decline).toBeUndefined()
      end(chunk)
    }
    expect(lease(4)?.decline?.reason?.code).toBe('CREDIT_LIMIT')
    bench.now += 25 * HOUR_MS
    bench.meet(0, '', '203.0.113.7')
    expect(lease(5)?.decline).toBeUndefined()
  })

  it('includes time beyond the lease and carries over to new keys on the host', () => {
    lease(0)
    fail(0, 4 * HOUR_MS)
    bench.peer = 'd'
    bench.meet(0, '', '203.0.113.7')
    expect(bench.sent.at(-1)?.noBid?.reason?.code).toBe('CREDIT_LIMIT')
  })

  it("is not charged to the host's new keys while payments outweigh it", () => {
    const { records, earnings } = bench.state
    const record = recordOf(bench.state, bench.peer)
    const amount = 100n * UNITS_PER_BYC
    records.set(bench.peer, { ...record, channel: { ...record.channel, cumulative: amount } })
    earnings.set(bench.peer, { amount, accepted: 100, rejected: 0, ranMs: 3_600_000 })
    for (let chunk = 0; chunk < 4; chunk++) {
      lease(chunk)
      fail(chunk, HOUR_MS)
    }
    bench.peer = 'd'
    bench.meet(0, '', '203.0.113.7')
    expect(lease(0)?.decline).toBeUndefined()
  })

  it('is not charged when the owner reclaims the machine', () => {
    lease(0)
    fail(0, HOUR_MS, { code: 'CANCELLED', givenBack: reason('OWNER_PAUSED', '') })
    expect(bench.account).toMatchObject({ limit: '1' })
  })
})
