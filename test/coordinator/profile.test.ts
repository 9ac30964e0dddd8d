import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { leaseCounts, machineActivity, recordLoad } from '../../src/coordinator/reports/machine-load.ts'
import { JobProfile, type ProfiledRun } from '../../src/coordinator/reports/profile/job-profile.ts'
import { taskTable } from '../../src/coordinator/reports/profile/task-table.ts'
import { jobTimeline } from '../../src/coordinator/reports/profile/timeline.ts'
import { newWorker } from '../../src/coordinator/workers.ts'
import { ProfileCache } from '../../src/service/profile-cache.ts'

const SLOWEST = { sortKey: 'durationMs', descending: true, offset: 0, limit: 3 } as const

function profileOf(runs: readonly Partial<ProfiledRun>[]): JobProfile {
  const profile = new JobProfile()
  runs.forEach((run, chunk) => profile.add(chunk, 'done', [{ worker: 'a', outcome: 'succeeded', ...run }]))
  return profile
}

describe('task table', () => {
  it('pages like a stable sort with missing values last', async () => {
    const values = fc.array(fc.option(fc.nat(4), { nil: undefined }), { maxLength: 40, size: 'max' })
    const property = fc.property(values, fc.boolean(), fc.nat(30), fc.nat(12), (all, descending, offset, limit) => {
      const key = (chunk: number): number => (all[chunk] === undefined ? 9 : all[chunk] * (descending ? -1 : 1))
      const expected = [...all.keys()].sort((a, b) => key(a) - key(b)).slice(offset, offset + limit)
      const profile = profileOf(all.map(durationMs => ({ durationMs })))
      const { tasks } = taskTable(profile, { ...SLOWEST, descending, offset, limit }, String)
      expect(tasks.map(({ chunk }) => chunk)).toEqual(expected)
    })
    await fc.assert(property, { numRuns: 200 })
  })

  it('sorts and summarises the whole of a large job', () => {
    const profile = profileOf(Array.from({ length: 20_000 }, (_, i) => ({ durationMs: i + 1 })))
    expect(taskTable(profile, SLOWEST, String)).toMatchObject({
      tasks: [{ chunk: 19_999 }, { chunk: 19_998 }, { chunk: 19_997 }],
      total: 20_000,
      durationMs: { median: 10_000, p95: 19_000, max: 20_000 }
    })
  })

  it('sorts machines by name', () => {
    const profile = profileOf([{ worker: '10' }, { worker: '9' }])
    const { tasks } = taskTable(profile, { ...SLOWEST, sortKey: 'machine', descending: false }, peer => `node${peer}`)
    expect(tasks.map(({ worker }) => worker)).toEqual(['9', '10'])
  })

  it('shows the first successful attempt, and counts all states despite a filter', () => {
    const profile = new JobProfile()
    const outcomes = ['failed', 'succeeded', 'succeeded', 'discarded'] as const
    profile.add(0, 'waiting', [])
    profile.add(
      1,
      'done',
      outcomes.map((outcome, i) => ({ worker: `w${i}`, outcome }))
    )
    expect(taskTable(profile, { ...SLOWEST, state: 'done' }, String)).toEqual({
      tasks: [{ chunk: 1, state: 'done', attempts: 4, worker: 'w1', outcome: 'succeeded' }],
      total: 1,
      counts: { waiting: 1, done: 1 }
    })
  })
})

describe('timeline', () => {
  // two slots, busy for 20 s, and one attempt that never started
  const runs = Array.from({ length: 4000 }, (_, i) => ({ startedAt: (i >> 1) * 10, endedAt: (i >> 1) * 10 + 10 }))
  const profile = profileOf([...runs, { worker: 'b', outcome: 'queued' }])

  it('reduces many attempts to their concurrency', () => {
    const timeline = jobTimeline(profile, {})
    expect(timeline).toMatchObject({ from: 0, to: 20_000, machines: [{ attempts: 4000, busyMs: 40_000, runs: [] }] })
    expect(new Set(timeline.machines[0]?.concurrency.map(value => value.toFixed(6)))).toEqual(new Set(['2.000000']))
  })

  it('lists the attempts that overlap a window', () => {
    const { machines } = jobTimeline(profile, { from: 15, to: 25 })
    expect(machines).toMatchObject([{ busyMs: 20, runs: [2, 3, 4, 5].map(chunk => ({ chunk })) }])
  })
})

describe('machine load', () => {
  it('counts leases beyond the slots as queued', () => {
    const worker = newWorker('a', true)
    for (let chunk = 0; chunk < 9; chunk++) worker.inFlight.add(`j/${chunk}/1`, '', 2, 0)
    worker.inFlight.delete('j/1/1', 2, 30)
    expect(leaseCounts(worker)).toEqual({ running: 2, queued: 6 })
    expect(machineActivity(worker, 50).running).toEqual([
      { jobId: 'j', chunk: 0, runningMs: 50 },
      { jobId: 'j', chunk: 2, runningMs: 20 }
    ])
  })

  it('keeps 15 minutes of samples, however often heartbeats come', () => {
    const worker = newWorker('a', true)
    for (let now = 0; now <= 3_600_000; now += 500) recordLoad(worker, { live: [], sentAtMs: now }, now)
    const { samples } = machineActivity(worker, 3_600_000)
    expect([samples.length, samples[0]?.at]).toEqual([361, 2_700_000])
  })
})

it('scans an ended job once, and again after a retry', async () => {
  const cache = new ProfileCache()
  const get = async (endedAt: number) => await cache.get({ id: 'j', endedAt }, async () => new JobProfile())
  const [first, second] = await Promise.all([get(1), get(1)])
  expect(second).toBe(first)
  expect(await get(2)).not.toBe(first)
})
