import { expect, it } from 'vitest'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { viewJob } from '../../../src/coordinator/reports/views.ts'
import { workerStatus } from '../../../src/worker/reports.ts'
import { SOAK } from '../../support/full.ts'
import { expectRateAtMost, keepRegressionSeed } from '../fresh-seeds.ts'
import type { SimulatedNetwork, SimulatedRun } from '../network.ts'
import { labJob, labNetwork } from './costs.ts'
import { addVolunteer, alike, HOUR, JOB, MINUTE, provenPool, storedChunks } from './pool.ts'

const TASK_MS = 10 * MINUTE

function viewOf(network: SimulatedNetwork) {
  return viewJob(network.coordinator, findJob(network.coordinator, JOB), network.now)
}

/** Five volunteers. A machine goes down three minutes into the selected runs, and is back five minutes later. */
function withCrashes(crashes: (run: SimulatedRun, network: SimulatedNetwork) => boolean, seed = 1) {
  const down: SimulatedRun[] = []
  const onRun = (run: SimulatedRun): void => {
    if (!crashes(run, network)) return
    network.schedule(run.endsAt - run.ms + 3 * MINUTE, () => {
      if (run.leftMs !== undefined) return
      down.push(run)
      network.kill(run.worker)
      network.schedule(network.now + 5 * MINUTE, () => addVolunteer(network, run.worker, { taskMs: TASK_MS }))
    })
  }
  const { network, record } = provenPool(TASK_MS, alike(5), { onRun, seed })
  record.spec = { ...record.spec, config: { ...record.spec.config, allowPartial: true } }
  network.submit(record, 60)
  network.run(200 * HOUR)
  return { network, record, down }
}

it.each([1, 2])('names and gives up a chunk that takes down several machines (seed %i)', seed => {
  const { network, record, down } = withCrashes(({ id }) => id.chunk === 7, seed)
  expect(record).toMatchObject({ state: 'COMPLETED', verified: 59, failed: 1, strikes: 0 })
  expect(storedChunks(network)[7]?.error?.message).toMatch(/^TAKES_MACHINES_DOWN/)
  expect(down.length).toBeLessThanOrEqual(6)
})

it.each([1, 2])('blames no chunk where machines often go down by themselves (seed %i)', seed => {
  keepRegressionSeed()
  const { record, down } = withCrashes((_, { random }) => random.fraction() < 0.4, seed)
  expect(down.length).toBeGreaterThan(20)
  expect(record).toMatchObject({ state: 'COMPLETED', verified: 60, failed: 0 })
})

if (SOAK)
  it('seldom blames a chunk there with other seeds', () => {
    expectRateAtMost(0.1, 40, seed => {
      const { record, down } = withCrashes((_, { random }) => random.fraction() < 0.4, seed)
      expect(down.length).toBeGreaterThan(15)
      expect(record.state).toBe('COMPLETED')
      expect(record.failed).toBeLessThanOrEqual(3)
      return record.failed > 0
    })
  })

it('moves a chunk that waits behind a long one to an idle worker', () => {
  const network = labNetwork(1, 200, { trusted: ['slow', 'idle'] })
  const longRuns: number[] = []
  network.addWorker('slow', { slots: 1, taskMs: () => longRuns.pop() ?? 200 })
  const record = labJob(JOB, 200)
  network.submit(record, 100)
  network.run(MINUTE, () => record.verified >= 50)
  longRuns.push(5 * MINUTE)
  network.quiet(2000)
  const waiting = network.worker('slow').attempts.size
  network.addWorker('idle', { slots: 1, taskMs: 200 })
  network.quiet(MINUTE)
  expect(waiting).toBeGreaterThan(1)
  expect(record.verified).toBeGreaterThanOrEqual(99)
})

it('gives no work to a machine with a full disk, which says why, until it has space', () => {
  const { network, record } = provenPool(TASK_MS, alike(1))
  const worker = network.worker('v0')
  const setFreeMiB = (diskFreeMiB: number): void =>
    network.onWorker('v0', { kind: 'machine', machine: { hardware: { ...worker.machine.hardware, diskFreeMiB } } })
  setFreeMiB(3)
  network.submit(record, 2)
  network.quiet(HOUR)
  expect([record.state, record.executions]).toEqual(['STALLED', 0])
  expect(record.reason?.text).toContain('disk')
  expect(workerStatus(worker, network.now).reason?.code).toBe('DISK_FULL')
  setFreeMiB(5000)
  network.run(2 * HOUR)
  expect(record.state).toBe('COMPLETED')
})

it('says how much volunteers did for a job', () => {
  const { network, record } = provenPool(TASK_MS, alike(4), { platforms: [] })
  network.submit(record, 40)
  network.run(100 * HOUR)
  const runs = [...network.ran.values()].reduce((sum, count) => sum + count)
  expect(viewOf(network).verification.volunteers).toEqual({ chunks: 40, of: 40, runs })
})

it('says why a single new volunteer was of no use', () => {
  const network = labNetwork(1, TASK_MS)
  addVolunteer(network, 'alone', { taskMs: TASK_MS })
  network.submit(labJob(JOB, TASK_MS), 5)
  network.run(100 * HOUR)
  expect(viewOf(network).verification.volunteers).toMatchObject({
    chunks: 0,
    of: 5,
    why: expect.stringContaining('too few')
  })
})
