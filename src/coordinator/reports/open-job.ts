import type { OpenJobView } from '../../model/open-job.ts'
import { jobEnded } from '../../model/states.ts'
import { type Job, takesChunks } from '../job-state.ts'
import { isJobPaused, measuredRuns } from '../scheduling/work-left.ts'
import type { CoordinatorState } from '../state.ts'
import { slotsOf } from '../workers.ts'
import { eligibleWorkers } from './time-left.ts'

export function viewOpenJob(state: CoordinatorState, job: Job, now: number): OpenJobView | undefined {
  const { record, recentDone } = job
  if (record.open === undefined) return undefined
  const { cursor, released } = record.open
  const hours = (now - (recentDone[0] ?? now)) / 3_600_000
  const perHour = recentDone.length < 2 || hours <= 0 || jobEnded(record.state) ? 0 : (recentDone.length - 1) / hours
  const resultsPerHour = Number(perHour.toPrecision(2))
  return { isClosed: !takesChunks(record), wanted: chunksWanted(state, job, now), cursor, released, resultsPerHour }
}

/** The waiting chunks should last while a result is accepted and the script makes new work of it. */
const LEAD_MS = 5000
/** Waiting chunks for each slot. Long tasks also end in bursts, and workers come. */
const RESERVE_PER_SLOT = { min: 0.25, max: 64 }
const MIN_RESERVE = 2

function chunksWanted(state: CoordinatorState, job: Job, now: number): number {
  const { record } = job
  if (!takesChunks(record) || jobEnded(record.state) || isJobPaused(job)) return 0
  let [slots, leased] = [0, 0]
  for (const worker of eligibleWorkers(state, job, now)) {
    slots += slotsOf(worker)
    leased += worker.inFlight.ofJob(record.id)
  }
  const { min, max } = RESERVE_PER_SLOT
  const perSlot = Math.min(max, Math.max(min, LEAD_MS / (measuredRuns(job)?.value ?? Infinity)))
  const reserve = Math.max(MIN_RESERVE, Math.ceil(slots * perSlot))
  return Math.max(0, slots + reserve - leased - (record.chunkCount - job.freshFrom))
}
