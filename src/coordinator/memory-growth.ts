// An app's `min_memory` is where its limit starts. When a task runs out, the job's limit doubles, up to what workers
// lend, by the same update that a user could make. A limit that a user has set never grows.
import { mismatches } from '../market/pricing.ts'
import { LIMITS } from '../model/limits.ts'
import type { Reason } from '../model/reasons.ts'
import { attemptsIn, hostOf, openAttempts } from './attempt.ts'
import type { SettingsUpdate } from './events.ts'
import { type AttemptContext, isJobRunning, type Job, type JobRecord } from './job-state.ts'
import { isTransient } from './reported-obstacles.ts'
import { canBeTaken } from './scheduling/eligibility.ts'
import { obstacles } from './scheduling/placement.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'
import { canRunReference, runsHere } from './verification/local-checks.ts'
import { isTrusted } from './verification/trust.ts'

/** Who the job's history says has raised the limit. */
export const GROWTH_USER = 'the coordinator'

/** How long a chunk waits for the new task spec to be stored, instead of running out of memory again. */
const UPDATE_MS = 1000

function mayGrowMemory({ spec, hasGrownMemory }: JobRecord): boolean {
  const { device_requirements: device, runs_commands: runsCommands } = spec.app.manifest
  // `map` puts its `--memory` into the manifest
  if (device.min_memory === undefined || runsCommands === true) return false
  const isLimit = spec.config.memoryMiB !== undefined && hasGrownMemory !== true
  return !isLimit && (spec.revisions?.length ?? 0) < LIMITS.jobRevisions
}

/** Asks for a higher limit if this failure of the app calls for one. Returns false if it counts as a failure. */
export function growMemory(turn: Turn, found: AttemptContext, { code }: Reason): boolean {
  const { job, chunk } = found
  if (code !== 'MEMORY_EXCEEDED' || !mayGrowMemory(job.record)) return false
  const memoryMiB = Math.min(2 * job.needs.minMemoryMiB, ceilingMiB(turn, found))
  if (memoryMiB <= job.needs.minMemoryMiB) return false
  turn.effect({ kind: 'grow-memory', jobId: job.record.id, memoryMiB })
  chunk.retryAtMs = turn.now + UPDATE_MS
  return true
}

/** Several failures ask for the same step, and a user may have set a limit meanwhile. */
export function isGrowthDue(job: Job, { settings: { memoryMiB = 0 } }: SettingsUpdate): boolean {
  return isJobRunning(job) && mayGrowMemory(job.record) && memoryMiB > job.needs.minMemoryMiB
}

/** More memory costs more and excludes workers, so untrusted ones can raise it only to what most workers offer. */
function ceilingMiB(turn: Turn, found: AttemptContext): number {
  const { state } = turn
  const { job, attempt } = found
  // the coordinator tries a run even if it has less memory than the limit
  if (attempt.worker === state.self && job.needs.minMemoryMiB > (state.config.memoryMiB ?? Infinity)) return 0
  if (isTrusted(state, attempt.worker, turn.now, job.record.user)) return largestOfferMiB(turn, job)
  return isConfirmed(state, found) ? Math.min(largestOfferMiB(turn, job), medianOfferMiB(state, job)) : 0
}

/** Whether an untrusted worker's report is the best evidence that the job can get. */
function isConfirmed(state: CoordinatorState, { job, chunk, attempt }: AttemptContext): boolean {
  if (canRunReference(state, job) || openAttempts(chunk).length > 1) return false
  const earlier = attemptsIn(chunk, 'FAILED').filter(({ reason }) => reason.code === 'MEMORY_EXCEEDED')
  return earlier.some(other => hostOf(other) !== hostOf(attempt)) || !canBeTaken(state, job, chunk)
}

function largestOfferMiB({ state, now }: Turn, job: Job): number {
  let largest = runsHere(state, job) ? (state.config.memoryMiB ?? 0) : 0
  for (const worker of state.workers.values())
    if (worker.connected && obstacles(state, job, worker, now).every(isTransient))
      largest = Math.max(largest, worker.offer?.memoryMiB ?? 0)
  return largest
}

/** Counts the workers that earlier growth has excluded too, or each step would raise the median. */
function medianOfferMiB({ workers }: CoordinatorState, job: Job): number {
  const needs = { ...job.needs, minMemoryMiB: 0 }
  const offers = [...workers.values()].flatMap(({ connected, offer }) =>
    connected && offer !== undefined && mismatches(needs, offer).length === 0 ? offer.memoryMiB : []
  )
  return offers.sort((a, b) => b - a)[Math.floor(offers.length / 2)] ?? 0
}
