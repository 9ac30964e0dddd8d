import { expect, it } from 'vitest'
import { isFinished } from '../../src/worker/attempts.ts'
import { failure } from '../simulation/simulated-worker.ts'
import { announceOf, Bench, JOB } from './bench.ts'

const HOST = '8.8.8.8'
const HOUR_MS = 3600_000
/** The suggested tariff of one core, units. */
const PER_MS = 1000n

/** Leases a chunk that is expected to take a second, and may take an hour. */
function leaseLong(bench: Bench, chunk: number): void {
  bench.bid(PER_MS, 1)
  expect(bench.lease(chunk, PER_MS * BigInt(HOUR_MS), 1, { mostMs: HOUR_MS })?.decline).toBeUndefined()
}

/** Runs all that the worker still wants to run. Returns how many tasks that were. */
function workOff(bench: Bench, ranMs: number): number {
  for (let done = 0; ; done++) {
    const next = [...bench.state.attempts.values()].find(attempt => !isFinished(attempt))
    if (next === undefined) return done
    bench.peer = next.coordinator
    bench.finish(next.id.chunk, ranMs)
  }
}

it.each([
  ['one key', 1, 1],
  ['many keys that have left', 30, 1],
  ['many members', 1, 30]
])('a host with %s has no long tasks run beyond its credit by leasing them all at once', (_, keys, members) => {
  const bench = new Bench()
  for (let chunk = 0; chunk < 60; chunk++) {
    bench.peer = `c${chunk % keys}`
    if (chunk < keys) bench.meet(0, '', HOST)
    if (members > 1) bench.say({ announce: { ...announceOf(JOB), member: `m${chunk % members}` } })
    leaseLong(bench, chunk)
    if (keys > 1 && chunk >= 60 - keys) bench.turn({ kind: 'peer-down', peer: bench.peer })
  }
  // three use up the credit of two users; four more run by then
  expect(workOff(bench, 0.9 * HOUR_MS)).toBeLessThanOrEqual(7)
})

it('a host has no long tasks run beyond its credit by recalling each before the time that was expected of it', () => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  leaseLong(bench, 0)
  bench.say({ announce: { ...announceOf(JOB), member: 'made up' } })
  for (let chunk = 1; chunk < 400; chunk++) leaseLong(bench, chunk)
  const recallNext = (wallMs: number): boolean => {
    const [next] = bench.state.attempts.unfinished
    if (next === undefined) return false
    bench.say({ recall: { attempt: next[1].id, reason: undefined } })
    const result = { ...failure('transport'), usage: { wallMs, cpuMs: wallMs, peakMemoryBytes: 1 } }
    bench.turn({ kind: 'task-done', key: next[0], result, content: [] })
    return true
  }
  // the input of a short task takes an hour, and so long the next ones are expected to take
  bench.now += HOUR_MS
  bench.finish(0, 1)
  for (const attempt of [...bench.state.attempts.unfinished.values()]) if (attempt.state === 'RUNNING') recallNext(0)
  let hours = 0
  while (recallNext(HOUR_MS)) hours++
  expect(hours).toBeLessThanOrEqual(8)
})

it('leases that wait are given back with the reason, and only once the credit does not last', () => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  for (let chunk = 0; chunk < 20; chunk++) leaseLong(bench, chunk)
  const declined = () => bench.sent.flatMap(({ decline }) => decline?.reason?.code ?? [])
  bench.finish(0, 1000)
  expect(declined()).toEqual([])
  bench.finish(1, HOUR_MS)
  expect(declined()).toEqual(Array.from({ length: 14 }, () => 'CREDIT_LIMIT'))
  expect(workOff(bench, 1000)).toBe(4)
})

it('a recalled task is not leased again before it has ended, however many others have ended since', () => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  const recall = (chunk: number) =>
    bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 }, reason: undefined } })
  for (let chunk = 0; chunk <= 10_000; chunk++) {
    bench.lease(chunk, 1n)
    recall(chunk)
    if (chunk > 0) bench.turn({ kind: 'task-done', key: `c/${JOB}/${chunk}/1`, result: failure('app'), content: [] })
  }
  // the end of the first would pass for that of the second, which would run on unknown
  expect(bench.lease(0, 1n)?.decline?.reason?.code).toBe('STALE_EPOCH')
})
