import { describe, expect, it } from 'vitest'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { EXCUSED, unfairTo } from '../../../src/worker/verification/coordinator-fairness.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

const TTL_MS = 10_000

/** A worker with an acknowledged commitment. */
function knownResult() {
  const bench = new Bench()
  bench.meet()
  bench.lease(0, 1n)
  bench.finish(0)
  const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
  bench.say({ commitAck: { attempt } })
  return { bench, attempt }
}

/** The coordinator's `late` score after it expires a lease `recalledAtMs` after the last acknowledged heartbeat. */
function lateAfter(recalledAtMs: number): number {
  const { bench, attempt } = knownResult()
  const startMs = bench.now
  const heartbeat = (): number =>
    bench.turn({ kind: 'tick' }).flatMap(message => message.heartbeat?.sentAtMs ?? [])[0] ?? Number.NaN
  bench.now = startMs + 3000
  const answered = heartbeat()
  expect(answered).toBe(startMs + 3000)
  bench.now = startMs + 6000
  expect(heartbeat(), 'this one is lost').toBe(startMs + 6000)
  bench.say({ heartbeatAck: { unknown: [], ttlMs: TTL_MS, sentAtMs: answered } })
  bench.now = answered + recalledAtMs
  bench.say({ recall: { attempt, reason: { code: 'LEASE_EXPIRED', text: '' } } })
  return recordOf(bench.state, 'c').reputation.late
}

describe('a coordinator that expires a lease', () => {
  it('is excused once the last acknowledged heartbeat is older than the TTL', () => {
    expect(lateAfter(TTL_MS + 1)).toBe(EXCUSED)
  })

  it('is blamed within the TTL that it acknowledged', () => {
    expect(lateAfter(TTL_MS - 1)).toBe(0.5)
  })

  it('is excused if the lease is newer than the acknowledged heartbeat', () => {
    const bench = new Bench()
    bench.meet()
    const sentAtMs = bench.now
    bench.now += 10
    bench.lease(0, 1n)
    bench.finish(0)
    const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
    bench.say({ commitAck: { attempt } })
    bench.say({ heartbeatAck: { unknown: [], ttlMs: TTL_MS, sentAtMs } })
    bench.say({ recall: { attempt, reason: { code: 'LEASE_EXPIRED', text: '' } } })
    expect(recordOf(bench.state, 'c').reputation.late).toBe(EXCUSED)
  })
})

describe('a coordinator that recalls a superseded result', () => {
  const superseded = (showAtOnce: boolean): number => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n, 1, { showAtOnce })
    bench.finish(0)
    const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
    if (!showAtOnce) bench.say({ commitAck: { attempt } })
    bench.say({ recall: { attempt, reason: { code: 'SUPERSEDED', text: '' } } })
    return recordOf(bench.state, 'c').reputation.late
  }

  it('is excused if the reveal was unsolicited and may have been lost', () => {
    expect(superseded(true)).toBe(EXCUSED)
  })

  it('is blamed if it acknowledged the commitment', () => {
    expect(superseded(false)).toBe(0.5)
  })
})

describe('a coordinator whose user cancels many jobs', () => {
  it('is not marked unfair, which would block its other users', () => {
    const bench = new Bench()
    bench.meet()
    for (let job = 0; job < 20; job++) {
      const jobId = `j-${String(job).padStart(16, 'b')}`
      bench.say({ announce: announceOf(jobId) })
      expect(bench.lease(0, 1n, 1, { jobId })?.decline).toBeUndefined()
      bench.finish(0, 1, 1, 0, [], jobId)
      const attempt = { jobId, chunk: 0, epoch: 1 }
      bench.say({ commitAck: { attempt } })
      bench.say({ recall: { attempt, reason: { code: 'JOB_ENDED', text: '' } } })
    }
    expect(unfairTo(bench.state, 'c', bench.now)).toBeUndefined()
  })
})

describe('a coordinator that forgets an accepted result', () => {
  it('is blamed only after a grace period for the receipt', () => {
    const { bench, attempt } = knownResult()
    bench.say({ verdict: { attempt, accepted: true, amount: 1n } })
    const recall = { attempt, reason: { code: 'STALE_EPOCH', text: '' } }
    bench.say({ recall })
    expect(recordOf(bench.state, 'c').reputation).toMatchObject({ accepted: 1, unpaid: 0 })
    bench.now += 60_000
    bench.say({ recall })
    expect(recordOf(bench.state, 'c').reputation.unpaid).toBe(1)
  })
})
