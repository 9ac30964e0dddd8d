import { CHUNK_STEPS } from '../../../model/states.ts'
import type { JobProfile, ProfiledTask, TaskStep } from './job-profile.ts'

export const TASK_SORT_KEYS = [
  'chunk',
  'state',
  'machine',
  'attempts',
  'durationMs',
  'cpuMs',
  'peakMemoryBytes'
] as const
export type TaskSortKey = (typeof TASK_SORT_KEYS)[number]

export interface TaskTableQuery {
  readonly sortKey: TaskSortKey
  readonly descending: boolean
  readonly state?: TaskStep | undefined
  readonly offset: number
  readonly limit: number
}

export interface TaskTable {
  readonly tasks: readonly ProfiledTask[]
  /** tasks that match the query */
  readonly total: number
  /** tasks of the whole job, by state */
  readonly counts: Readonly<Partial<Record<TaskStep, number>>>
  /** over the tasks that are done; absent before the first */
  readonly durationMs?: { readonly median: number; readonly p95: number; readonly max: number }
}

/** One page of a job's tasks. The sort is stable, and tasks without a value come last in both directions. */
export function taskTable(profile: JobProfile, query: TaskTableQuery, nameOf: (peer: string) => string): TaskTable {
  const { tasks, runs, taskCount } = profile
  const valueOf = sortValue(profile, query.sortKey, nameOf)
  const counts: Partial<Record<TaskStep, number>> = {}
  const [rows, keys, durations] = [new Uint32Array(taskCount), new Float64Array(taskCount), new Float64Array(taskCount)]
  let [total, timed] = [0, 0]
  for (let row = 0; row < taskCount; row++) {
    const step = CHUNK_STEPS[tasks.step.get(row)] ?? 'waiting'
    counts[step] = (counts[step] ?? 0) + 1
    const durationMs = runs.durationMs.get(tasks.run.get(row))
    if (step === 'done' && durationMs >= 0) durations[timed++] = durationMs
    if (query.state !== undefined && step !== query.state) continue
    const value = valueOf(row)
    keys[total] = Number.isNaN(value) ? Infinity : query.descending ? -value : value
    rows[total++] = row
  }
  durations.subarray(0, timed).sort()
  const quantile = (share: number): number => durations[Math.ceil(timed * share) - 1] ?? 0
  return {
    tasks: sortedPage(keys.subarray(0, total), query).map(index => profile.task(rows[index] ?? 0)),
    total,
    counts,
    ...(timed === 0 ? {} : { durationMs: { median: quantile(0.5), p95: quantile(0.95), max: quantile(1) } })
  }
}

function sortValue(
  { tasks, runs, workers }: JobProfile,
  key: TaskSortKey,
  nameOf: (peer: string) => string
): (row: number) => number {
  if (key === 'chunk' || key === 'attempts') return row => tasks[key].get(row)
  if (key === 'state') return row => tasks.step.get(row)
  if (key !== 'machine') return row => runs[key].get(tasks.run.get(row))
  const collator = new Intl.Collator('en', { numeric: true })
  const byName = workers
    .map((peer, index) => ({ name: nameOf(peer), index }))
    .sort((a, b) => collator.compare(a.name, b.name))
  const ranks = new Map(byName.map(({ index }, rank) => [index, rank]))
  return row => ranks.get(runs.worker.get(tasks.run.get(row))) ?? NaN
}

/** The indexes of one page in key order. Sorting bare keys needs no comparator, which would block the event loop. */
function sortedPage(keys: Float64Array, { offset, limit }: TaskTableQuery): readonly number[] {
  const sorted = keys.toSorted()
  const pageKeys = sorted.subarray(offset, offset + limit)
  // where the next row with each key goes; negative while such rows belong to earlier pages
  const positions = new Map<number, number>()
  for (const [position, key] of pageKeys.entries())
    if (!positions.has(key)) positions.set(key, position === 0 ? sorted.indexOf(key) - offset : position)
  const page: number[] = []
  keys.forEach((key, index) => {
    const position = positions.get(key)
    if (position === undefined || position >= pageKeys.length) return
    if (position >= 0) page[position] = index
    positions.set(key, position + 1)
  })
  return page
}
