import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { CoordinatorAccess } from '../../src/coordinator/access/coordinator-access.ts'
import type { CoordinatorIo } from '../../src/coordinator/io/coordinator-io.ts'
import { DAY_MS, HOUR_MS } from '../../src/model/units.ts'
import { JobList } from '../../src/service/job-list.ts'
import { LAST_BACKUP_FILE, ProblemList } from '../../src/service/problems/problems.ts'
import { createLogger } from '../../src/util/logger.ts'
import { Bench } from '../coordinator/support.ts'
import { addVolunteer, alike, JOB, MINUTE, provenPool } from '../simulation/lab/pool.ts'
import { folder } from '../support/folder.ts'

/** The list of problems of a simulated lab, whose tasks take ten minutes. */
async function watchedLab(volunteers: Parameters<typeof provenPool>[1]) {
  const { network, record } = provenPool(10 * MINUTE, volunteers)
  const bench = await Bench.open()
  await bench.close()
  const clock = { now: () => network.now }
  const io: CoordinatorIo = { ...bench.io, state: network.coordinator, clock }
  const coordinator = new CoordinatorAccess(io)
  const dataDir = await folder()
  const context = { dataDir, clock, coordinator, jobList: new JobList(coordinator.jobs), log: createLogger('silent') }
  const problems = new ProblemList({ ...context, onChecked: () => undefined })
  const after = async (ms: number): Promise<readonly string[]> => {
    for (let left = ms; left > 0; left -= 20 * MINUTE) {
      network.quiet(Math.min(left, 20 * MINUTE))
      await problems.check()
    }
    // those of the machine that runs this test
    return problems.current.map(({ code }) => code).filter(code => !['OPEN_FILES', 'DISK_LOW'].includes(code))
  }
  const backUp = async () => await writeFile(join(dataDir, LAST_BACKUP_FILE), String(network.now))
  return { network, record, coordinator, after, backUp }
}

it('reports a job that has waited for an hour, unless it was paused', async () => {
  const { network, record, after } = await watchedLab([])
  network.submit(record, 3)
  expect([await after(40 * MINUTE), await after(HOUR_MS)]).toEqual([[], ['JOB_WAITING']])
  network.onCoordinator({ kind: 'pause', jobId: JOB, user: 'local' })
  expect(await after(2 * HOUR_MS)).toEqual([])
})

it('reports volunteers who have had no work for an hour', async () => {
  const { network, record, after } = await watchedLab(alike(3))
  expect([await after(40 * MINUTE), await after(HOUR_MS)]).toEqual([[], ['VOLUNTEERS_IDLE']])
  network.submit(record, 30)
  expect(await after(80 * MINUTE)).toEqual([])
})

it('reports a fall in volunteers, but not one that comes every night', async () => {
  const { network, after } = await watchedLab([])
  const names = Array.from({ length: 12 }, (_, i) => `v${i}`)
  const sleep = (hours: number) => names.slice(2).forEach(name => network.sleep(name, hours * HOUR_MS))
  for (const name of names) addVolunteer(network, name, { taskMs: MINUTE })
  await after(10 * HOUR_MS)
  sleep(8)
  await after(DAY_MS)
  sleep(8)
  expect(await after(4 * HOUR_MS)).not.toContain('VOLUNTEERS_FEWER')
  await after(8 * HOUR_MS)
  sleep(8)
  expect(await after(3 * HOUR_MS)).toContain('VOLUNTEERS_FEWER')
})

it('reports a ban for a day, and a backup that is older than eight days', async () => {
  const { network, record, after, backUp } = await watchedLab([...alike(3), { lies: true }])
  network.submit({ ...record, spec: { ...record.spec, config: { ...record.spec.config, replicas: 2 } } }, 12)
  await backUp()
  expect(await after(4 * HOUR_MS)).toContain('WORKER_BANNED')
  for (const name of network.workers.keys()) network.kill(name)
  expect([await after(7 * DAY_MS), await after(DAY_MS)]).toEqual([[], ['BACKUP_OLD']])
  await backUp()
  expect(await after(MINUTE)).toEqual([])
})

it('leaves a worker out of the list a month after it was last seen, and keeps its earnings', async () => {
  const { network, record, coordinator } = await watchedLab(alike(3))
  network.submit(record, 6)
  network.run(DAY_MS)
  network.kill('v0')
  const listedAfter = (days: number): readonly string[] => {
    network.now += days * DAY_MS
    return coordinator.workers().map(({ peer }) => peer)
  }
  expect([listedAfter(29), listedAfter(2)]).toEqual([
    ['v0', 'v1', 'v2'],
    ['v1', 'v2']
  ])
  expect(Number(coordinator.worker('v0')?.machine.earned)).toBeGreaterThan(0)
})
