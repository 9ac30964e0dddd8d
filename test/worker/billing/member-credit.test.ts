import { describe, expect, it } from 'vitest'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { isFinished } from '../../../src/worker/attempts.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

const HOST = '8.8.8.8'

/** Runs a task for this member and leaves it unpaid. Returns false if the worker declines. */
function runUnpaid(bench: Bench, chunk: number, member: string | undefined, price: bigint, end: string): boolean {
  bench.say({ announce: { ...announceOf(JOB), ...(member === undefined ? {} : { member }) } })
  if (bench.lease(chunk, price)?.decline !== undefined) return false
  bench.finish(chunk)
  bench.see(chunk)
  const attempt = { jobId: JOB, chunk, epoch: 1 }
  if (end === 'rejects') bench.say({ verdict: { attempt, accepted: false, amount: 0n } })
  if (end === 'sums up') bench.say({ verdict: { attempt, accepted: true, amount: price, inSum: true } })
  return true
}

describe.each(['rejects', 'never decides on', 'sums up'])('a host that invents members and %s all results', end => {
  it.each([
    ['one key', 1],
    ['many keys', 7]
  ])('has no more than twice the credit of a new coordinator, with %s', (_, keys) => {
    for (const members of [1, 2, 3, 20]) {
      const bench = new Bench()
      let done = 0
      for (let chunk = 0; chunk < 70; chunk++) {
        if (chunk % (70 / keys) === 0) {
          bench.peer = `c${chunk}`
          bench.meet(0, '', HOST)
        }
        const member = chunk % 5 === 4 ? undefined : `m${chunk % members}`
        if (runUnpaid(bench, chunk, member, UNITS_PER_BYC / 4n, end)) done++
      }
      // Each credit limit covers four runs, plus one extra.
      expect(done).toBeLessThanOrEqual(2 * (4 + 1))
    }
  })
})

it("rejected results suspend only that member's credit, for a day", () => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  expect(runUnpaid(bench, 0, 'eve', 8n * UNITS_PER_BYC, 'rejects')).toBe(true)
  expect(runUnpaid(bench, 1, 'eve', 1n, 'rejects')).toBe(false)
  expect(bench.account).toMatchObject({ limit: '1', lost: '8' })
  expect(runUnpaid(bench, 2, 'bob', 1n, 'rejects')).toBe(true)
  bench.now += 24 * 3600_000
  expect(runUnpaid(bench, 3, 'eve', 1n, 'rejects')).toBe(true)
})

it.each(['rejects', 'never decides on'])("a member who %s a result does not reduce others' credit", end => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  const [paid, record] = [6n * UNITS_PER_BYC, recordOf(bench.state, 'c')]
  bench.state.earnings.set('c', { amount: paid, accepted: 6, rejected: 2, ranMs: 3_600_000 })
  const channel = { ...record.channel, cumulative: paid }
  bench.state.records.set('c', { ...record, channel, unpaidLoss: 2n * UNITS_PER_BYC })
  expect(bench.account).toMatchObject({ limit: '2' })
  expect(runUnpaid(bench, 0, 'eve', 8n * UNITS_PER_BYC, end)).toBe(true)
  expect(bench.account).toMatchObject({ limit: '2' })
  expect(runUnpaid(bench, 1, undefined, 1n, end)).toBe(true)
})

it.each([
  ['many results', 8192, 0],
  ['long lists of files', 1, 64 * 1024 ** 2]
])('one member leaving %s undecided does not block other users, but two do', (_, count, listBytes) => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  runUnpaid(bench, 0, 'eve', 1n, 'never decides on')
  const [result] = bench.state.attempts.values()
  if (result === undefined || !isFinished(result)) expect.fail()
  const leave = (member: string): void => {
    for (let i = 0; i < count; i++) bench.state.attempts.set(`${member} ${i}`, { ...result, member, listBytes })
  }
  leave('eve')
  const done = ['eve', 'bob', undefined].map((member, i) => runUnpaid(bench, 1 + i, member, 1n, 'never decides on'))
  expect([done, bench.state.attempts.size - count]).toEqual([[false, true, true], 3])
  leave('made up')
  expect(['eve', 'bob', undefined].some((member, i) => runUnpaid(bench, 4 + i, member, 1n, 'rejects'))).toBe(false)
})
