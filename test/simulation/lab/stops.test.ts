import { describe, expect, it } from 'vitest'
import type { SimulatedRun } from '../network.ts'
import type { AbortAfter } from '../../../src/model/job.ts'
import { formatByc } from '../../../src/model/bytechip.ts'
import { viewJob } from '../../../src/coordinator/reports/views.ts'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { labJob, labNetwork } from './costs.ts'
import { addVolunteer, HOUR, JOB, MINUTE, storedChunks } from './pool.ts'
import { proveAll } from '../jobs.ts'

const TASK_MS = 2 * MINUTE

/** A search that is aborted while six volunteers of different speeds are in the middle of it. */
function abortedSearch(after: AbortAfter, { areProven = false, seed = 1 } = {}) {
  const runs: SimulatedRun[] = []
  const network = labNetwork(seed, TASK_MS, { unchecked: false, onRun: run => runs.push(run) })
  for (let i = 0; i < 6; i++) addVolunteer(network, `v${i}`, { taskMs: TASK_MS * (1 + i / 7) })
  if (areProven) proveAll(network)
  const record = labJob(JOB, TASK_MS)
  network.submit(record, 500)
  // by then, each proven volunteer has passed its first audit
  network.quiet((areProven ? 15.3 : 7.3) * MINUTE)
  const finished = runs.filter(({ result }) => result !== undefined)
  const running = runs.filter(({ result, leftMs, ms, endsAt }) => !result && !leftMs && endsAt - ms < network.now)
  const abortedAt = network.now
  network.onCoordinator({ kind: 'abort', jobId: JOB, after })
  network.run(10 * HOUR)
  const tookMs = network.now - abortedAt
  network.quiet(MINUTE)
  const chunks = storedChunks(network)
  const isPaid = ({ id }: SimulatedRun) =>
    chunks[id.chunk]?.attempts.some(({ epoch, state }) => epoch === id.epoch && state === 'SETTLED') === true
  const earned = [...network.workers.keys()].reduce((sum, name) => sum + network.earned(name), 0n)
  expect(record.state).toBe('CANCELLED')
  expect(network.escrow(JOB)).toBe(0n)
  expect(viewJob(network.coordinator, findJob(network.coordinator, JOB), network.now).cost).toBe(formatByc(earned))
  expect(finished.length).toBeGreaterThan(8)
  return { runs, finished, running, tookMs, isPaid }
}

describe.each([1, 2])('an abort (seed %i)', seed => {
  it.each([false, true])('after checks pays every finished run (proven: %s)', areProven => {
    const { runs, finished, running, isPaid } = abortedSearch('checks', { areProven, seed })
    expect(finished.filter(run => !isPaid(run))).toEqual([])
    const begun = new Set([...finished, ...running].map(({ id }) => id.chunk))
    expect(runs.filter(({ id, result }) => result !== undefined && !begun.has(id.chunk))).toEqual([])
  })

  it.each([false, true])('after runs lets running tasks end, and pays them (proven: %s)', areProven => {
    const { finished, running, isPaid } = abortedSearch('runs', { areProven, seed })
    expect(running.length).toBeGreaterThan(2)
    expect([...finished, ...running].filter(run => !isPaid(run))).toEqual([])
  })

  it('after results stops every task at once, and pays what needs no further run', () => {
    const { finished, running, tookMs, isPaid } = abortedSearch('results', { areProven: true, seed })
    expect(tookMs).toBeLessThanOrEqual(11_000)
    expect(running.filter(({ result }) => result !== undefined)).toEqual([])
    expect(finished.filter(isPaid).length).toBeGreaterThanOrEqual(finished.length - 2)
  })
})

it('ends an abort that waits for checks when the user aborts again', () => {
  const network = labNetwork(1, HOUR, { platforms: [] })
  addVolunteer(network, 'early', { taskMs: HOUR })
  for (const name of ['b', 'c', 'd', 'e', 'f']) addVolunteer(network, name, { taskMs: 3 * HOUR })
  const record = labJob(JOB, HOUR)
  network.submit(record, 10)
  network.quiet(1.5 * HOUR)
  network.onCoordinator({ kind: 'abort', jobId: JOB, after: 'checks' })
  network.quiet(HOUR)
  expect(record.state).toBe('RUNNING')
  network.onCoordinator({ kind: 'abort', jobId: JOB, after: 'results' })
  network.quiet(MINUTE)
  expect(record.state).toBe('CANCELLED')
})
