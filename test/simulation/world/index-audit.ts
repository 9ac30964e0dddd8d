import { attemptsIn, hostOf } from '../../../src/coordinator/attempt.ts'
import { chunksAt, type Job } from '../../../src/coordinator/job-state.ts'
import { awardedWorkers, participants } from '../../../src/coordinator/scheduling/eligibility.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { hasFreeSlot } from '../../../src/coordinator/workers.ts'
import { must } from './violation.ts'

/** Checks the free-slot index, the running holds and the cached membership of each job against a full scan. */
export function auditIndexes(state: CoordinatorState): void {
  const scanning = { ...state, config: { ...state.config, maxSmallPool: Infinity } }
  for (const job of state.unfinishedJobs) {
    const { record } = job
    const { awards } = job.live
    for (const [peer, worker] of state.workers)
      must(
        awards.has(peer) ? awards.free.has(peer) || !hasFreeSlot(worker) : !awards.free.has(peer),
        'the free-slot index matches a scan',
        () => `${peer} in ${record.id}`
      )
    auditHolds(job)
    for (const list of [awardedWorkers, participants]) {
      const [cached, scanned] = [list(state, job), new Set(list(scanning, job))]
      must(
        cached.length === scanned.size && cached.every(worker => scanned.has(worker)),
        'cached membership matches a scan',
        () => `${list.name} of ${record.id}`
      )
    }
  }
}

function auditHolds(job: Job): void {
  const held = new Map<string, bigint>()
  for (const attempt of chunksAt(job, job.active).flatMap(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING')))
    if (attempt.holdId !== '') held.set(hostOf(attempt), (held.get(hostOf(attempt)) ?? 0n) + attempt.price)
  const { runningHolds } = job
  must(
    runningHolds.hosts === held.size &&
      runningHolds.total === [...held.values()].reduce((sum, units) => sum + units, 0n) &&
      [...held].every(([host, units]) => runningHolds.ofHost(host) === units),
    'running holds match a scan',
    () => job.record.id
  )
}
