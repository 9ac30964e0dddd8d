import type { JobProfile } from './job-profile.ts'

const INTERVALS = 200
/** With more attempts in the window, only their density is returned. */
const MAX_RUNS = 2000
const MAX_MACHINES = 100

export interface TimeWindow {
  readonly from: number
  readonly to: number
}

export interface MachineTimeline {
  readonly worker: string
  /** attempts that overlap the window */
  attempts: number
  /** their time within the window */
  busyMs: number
  /** the mean number of running attempts in each of the window's equal intervals */
  readonly concurrency: number[]
  /** empty when the window has too many */
  readonly runs: ReturnType<JobProfile['run']>[]
}

export interface JobTimeline extends TimeWindow {
  /** the busiest machines */
  readonly machines: readonly MachineTimeline[]
  readonly omittedMachines: number
}

/** What ran where and when. The response size is independent of the job size. */
export function jobTimeline(profile: JobProfile, window: Partial<TimeWindow>): JobTimeline {
  const extent = extentOf(profile)
  const from = window.from ?? extent.from
  const to = Math.max(from + 1, window.to ?? extent.to)
  const intervalMs = (to - from) / INTERVALS
  const { runs } = profile
  const machines = new Map<number, MachineTimeline>()
  const listed: number[] = []
  for (let row = 0; row < profile.runCount; row++) {
    const start = Math.max(runs.startedAt.get(row), from) - from
    const end = Math.min(runs.endedAt.get(row), to) - from
    // also skips attempts that never started, whose times are NaN
    if (!(start <= end)) continue
    const index = runs.worker.get(row)
    const machine = machines.get(index) ?? emptyTimeline(profile.workers[index] ?? '')
    if (machine.attempts++ === 0) machines.set(index, machine)
    machine.busyMs += end - start
    const [first, last] = [start / intervalMs, Math.min(INTERVALS, end / intervalMs)]
    for (let i = Math.floor(first); i < last; i++)
      machine.concurrency[i] = (machine.concurrency[i] ?? 0) + Math.min(last, i + 1) - Math.max(first, i)
    if (listed.length <= MAX_RUNS) listed.push(row)
  }
  if (listed.length <= MAX_RUNS)
    for (const row of listed) machines.get(runs.worker.get(row))?.runs.push(profile.run(row))
  const busiest = [...machines.values()].sort((a, b) => b.busyMs - a.busyMs).slice(0, MAX_MACHINES)
  return { from, to, machines: busiest, omittedMachines: machines.size - busiest.length }
}

function emptyTimeline(worker: string): MachineTimeline {
  return { worker, attempts: 0, busyMs: 0, concurrency: Array.from({ length: INTERVALS }, () => 0), runs: [] }
}

function extentOf({ runs, runCount }: JobProfile): TimeWindow {
  let [from, to] = [Infinity, 0]
  for (let row = 0; row < runCount; row++) {
    if (Number.isNaN(runs.startedAt.get(row))) continue
    from = Math.min(from, runs.startedAt.get(row))
    to = Math.max(to, runs.endedAt.get(row))
  }
  return { from: Math.min(from, to), to }
}
