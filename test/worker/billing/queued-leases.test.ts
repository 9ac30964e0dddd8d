import { expect, it } from 'vitest'
import { isFinished } from '../../../src/worker/attempts.ts'
import { failure } from '../../simulation/simulated-worker.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

const HOST = '8.8.8.8'
const HOUR_MS = 3600_000
/** The suggested tariff for one core, in units per millisecond. */
const PER_MS = 1000n

/** Leases a chunk that is expected to take a second, and may take an hour. */
function leaseLong(bench: Bench, chunk: number): void {
  bench.bid(PER_MS, 1)
  expect(bench.lease(chunk, PER_MS * BigInt(HOUR_MS), 1, { mostMs: HOUR_MS })?.decline).toBeUndefined()
}

/** Finishes all remaining tasks and returns their count. */
function finishAll(bench: Bench, ranMs: number): number {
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
])('a host with %s cannot exceed its credit with a burst of long leases', (_, keys, members) => {
  const bench = new Bench()
  for (let chunk = 0; chunk < 60; chunk++) {
    bench.peer = `c${chunk % keys}`
    if (chunk < keys) bench.meet(0, '', HOST)
    if (members > 1) bench.say({ announce: { ...announceOf(JOB), member: `m${chunk % members}` } })
    leaseLong(bench, chunk)
    if (keys > 1 && chunk >= 60 - keys) bench.turn({ kind: 'peer-down', peer: bench.peer })
  }
  // Three tasks exhaust two users' credit; four more are running by then.
  expect(finishAll(bench, 0.9 * HOUR_MS)).toBeLessThanOrEqual(7)
})

it('a host cannot exceed its credit by recalling tasks before their estimated end', () => {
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
  // A short task's input takes an hour, which inflates later estimates.
  bench.now += HOUR_MS
  bench.finish(0, 1)
  for (const attempt of [...bench.state.attempts.unfinished.values()]) if (attempt.state === 'RUNNING') recallNext(0)
  let hours = 0
  while (recallNext(HOUR_MS)) hours++
  expect(hours).toBeLessThanOrEqual(8)
})

it('releases queued leases with CREDIT_LIMIT only once credit runs out', () => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  for (let chunk = 0; chunk < 20; chunk++) leaseLong(bench, chunk)
  const declined = () => bench.sent.flatMap(({ decline }) => decline?.reason?.code ?? [])
  bench.finish(0, 1000)
  expect(declined()).toEqual([])
  bench.finish(1, HOUR_MS)
  expect(declined()).toEqual(Array.from({ length: 14 }, () => 'CREDIT_LIMIT'))
  expect(finishAll(bench, 1000)).toBe(4)
})

it('declines a repeated lease while its recalled task is still running', () => {
  const bench = new Bench()
  bench.meet(0, '', HOST)
  const recall = (chunk: number) =>
    bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 }, reason: undefined } })
  for (let chunk = 0; chunk <= 10_000; chunk++) {
    bench.lease(chunk, 1n)
    recall(chunk)
    if (chunk > 0) bench.turn({ kind: 'task-done', key: `c/${JOB}/${chunk}/1`, result: failure('app'), content: [] })
  }
  // Otherwise the first task's exit would be attributed to the second, leaving that one untracked.
  expect(bench.lease(0, 1n)?.decline?.reason?.code).toBe('STALE_EPOCH')
})
