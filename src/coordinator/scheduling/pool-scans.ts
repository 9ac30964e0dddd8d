import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import type { Turn } from '../turn.ts'

// A small pool is scanned in every turn. A large one is scanned periodically, to notice what changes with time alone,
// such as an expired lease. Between scans, a turn visits only the workers and chunks that its events concern.

export const MAX_SMALL_POOL = 32
/** The interval grows with the pool, which keeps the scans' share of the CPU constant up to the maximum. */
const SCAN_INTERVAL = { msPerWorker: 1, maxMs: 1000 } as const

export function isLargePool({ workers, config }: CoordinatorState): boolean {
  return workers.size > (config.maxSmallPool ?? MAX_SMALL_POOL)
}

export function scanIntervalMs(state: CoordinatorState): number {
  return isLargePool(state) ? Math.min(SCAN_INTERVAL.maxMs, SCAN_INTERVAL.msPerWorker * state.workers.size) : 0
}

/** Called on each tick. Returns false if the last scan is too recent. */
export function startScan(turn: Turn): boolean {
  const { state, now } = turn
  if (Math.abs(now - state.scannedAt) < scanIntervalMs(state)) return false
  state.scannedAt = now
  turn.isScanDue = true
  invalidatePoolFacts(state)
  return true
}

/** Whether this turn may visit every worker and active chunk. */
export function scansPool(turn: Turn): boolean {
  return turn.isScanDue || !isLargePool(turn.state)
}

/**
 * A value derived from all of a job's workers. A large pool caches it until the next scan, or until a worker joins or
 * leaves the job or is penalized. So membership is always current, while load and timings may be one scan old.
 * @param key identifies the value: the function that returns it
 */
export function poolFact<T>(state: CoordinatorState, job: Job, key: (...args: never[]) => T, compute: () => T): T {
  if (!isLargePool(state)) return compute()
  let facts = state.poolFacts.get(job)
  if (facts?.awardsVersion !== job.live.awards.version) {
    facts = { awardsVersion: job.live.awards.version, values: new Map() }
    state.poolFacts.set(job, facts)
  }
  if (!facts.values.has(key)) facts.values.set(key, compute())
  return facts.values.get(key) as T
}

/** Drops the cached facts of one job, or of all. A change of awards does so by itself. */
export function invalidatePoolFacts({ poolFacts }: CoordinatorState, job?: Job): void {
  if (job === undefined) poolFacts.clear()
  else poolFacts.delete(job)
}
