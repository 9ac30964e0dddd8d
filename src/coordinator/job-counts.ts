// The only module that changes a job's counts of chunks and runs, and its indexes of chunks. They repeat what the
// chunks say, so that no turn has to visit them all. Everywhere else they are read-only.
import type { CoverageKind } from '../model/coverage.ts'
import { attemptsIn } from './attempt.ts'
import { type Chunk, isStored, type Job } from './job-state.ts'
import { attemptsWanted } from './scheduling/eligibility.ts'

type Writable<T> = { -readonly [Key in keyof T]: T[Key] }

function writable<T>(value: T): Writable<T> {
  return value
}

function setMember(index: ReadonlySet<number>, chunk: number, isMember: boolean): void {
  if (isMember) (index as Set<number>).add(chunk)
  else (index as Set<number>).delete(chunk)
}

function clear(index: ReadonlySet<number>): void {
  ;(index as Set<number>).clear()
}

export function countExecution({ record }: Job, on: 'coordinator' | 'own worker' | 'volunteer'): void {
  writable(record).executions++
  if (on === 'coordinator') writable(record).referenceRuns++
  if (on === 'volunteer') writable(record).volunteerRuns = (record.volunteerRuns ?? 0) + 1
}

/** Call when a pending or active chunk has gained or lost an attempt. */
export function indexOpenChunk(job: Job, chunk: Chunk): void {
  setMember(job.active, chunk.index, chunk.state === 'ACTIVE')
  setMember(job.needsAttempt, chunk.index, attemptsWanted(chunk) > 0)
}

/** Leases the chunk no further, until it is indexed again. */
export function dequeue(job: Job, chunk: Chunk): void {
  setMember(job.needsAttempt, chunk.index, false)
}

export function countFailed(job: Job, chunk: Chunk): void {
  indexOpenChunk(job, chunk)
  noteFailure(job, chunk)
  writable(job.record).failed++
}

/** Records the error of the job's lowest-numbered failed chunk. */
export function noteFailure(job: Job, { index, error }: Chunk): void {
  if (error !== undefined && index < (job.firstFailed?.index ?? Infinity)) writable(job).firstFailed = { index, error }
}

/** For a retry, which replaces all failed chunks. */
export function uncountFailures(job: Job): void {
  writable(job.record).failed = 0
  delete writable(job).firstFailed
}

/** The chunk's accepted result is now on this disk. */
export function countStored(job: Job, chunk: Chunk): void {
  const record = writable(job.record)
  record.verified++
  record.risk += chunk.risk ?? 0
  setMember(job.active, chunk.index, false)
}

export function countPaid({ record }: Job): void {
  writable(record).decided++
}

/** A result from another job is stored and paid already. */
export function countReused(job: Job, chunk: Chunk): void {
  countStored(job, chunk)
  countPaid(job)
  writable(job.record).reused = (job.record.reused ?? 0) + 1
}

/** Undoes all that was counted for a stored result. Call it before the chunk changes. */
export function uncountResult(job: Job, chunk: Chunk): void {
  const record = writable(job.record)
  record.verified--
  record.risk -= chunk.risk ?? 0
  if (chunk.state === 'DECIDED') record.decided--
  if (chunk.reused !== undefined) record.reused = (record.reused ?? 1) - 1
  setCoverage(job, chunk, undefined)
  setByVolunteers(job, chunk, false)
  setLate(job, chunk, false)
}

/** For a job that has no results but reused ones, and discards them. */
export function uncountAllReused(job: Job): void {
  const record = writable(job.record)
  record.verified = record.decided = record.risk = 0
  delete record.reused
  delete record.coverage
  // a restart has indexed them as done
  writable(job).freshFrom = 0
  clear(job.reusedAhead)
}

/** @param risk the chance that the chunk's accepted value is wrong, parts per million */
export function setRisk({ record }: Job, chunk: Chunk, risk: number): void {
  if (chunk.storedAt !== undefined || chunk.state === 'DECIDED') writable(record).risk += risk - (chunk.risk ?? 0)
  chunk.risk = risk
}

/** Counts a stored result by how it was checked, in place of how it counted before. */
export function setCoverage({ record }: Job, chunk: Chunk, kind: CoverageKind | undefined): void {
  if (chunk.coverage !== undefined && record.coverage !== undefined) writable(record.coverage)[chunk.coverage]--
  if (kind === undefined) {
    delete chunk.coverage
    return
  }
  chunk.coverage = kind
  writable((writable(record).coverage ??= { compared: 0, trusted: 0, proven: 0, unverified: 0 }))[kind]++
}

export function setByVolunteers({ record }: Job, chunk: Chunk, isByVolunteers: boolean): void {
  const change = Number(isByVolunteers) - Number(chunk.isByVolunteers === true)
  if (change === 0) return
  writable(record).volunteerChunks = (record.volunteerChunks ?? 0) + change
  if (isByVolunteers) chunk.isByVolunteers = true
  else delete chunk.isByVolunteers
}

export function setLate(job: Job, chunk: Chunk, isLate: boolean): void {
  setMember(job.late, chunk.index, isLate)
}

export function setUnpaid(job: Job, chunk: Chunk, isUnpaid: boolean): void {
  setMember(job.unpaid, chunk.index, isUnpaid)
}

/** For a job that has recalled all its work. */
export function clearActive(job: Job): void {
  clear(job.active)
}

export function takeFreshChunk(job: Job): Chunk {
  const chunk = job.chunks[writable(job).freshFrom++] as Chunk
  skipReused(job)
  return chunk
}

function skipReused(job: Job): void {
  while (job.reusedAhead.has(job.freshFrom)) setMember(job.reusedAhead, writable(job).freshFrom++, false)
}

export function indexChunks(job: Job): void {
  for (const index of [job.needsAttempt, job.active, job.late, job.reusedAhead]) clear(index)
  const chunks = Object.values(job.chunks)
  let lastTouched = job.record.open?.lastReleased ?? -1
  for (const { index, epoch, state } of chunks)
    if (epoch > 0 || (state !== 'PENDING' && state !== 'DECIDED')) lastTouched = Math.max(lastTouched, index)
  for (const chunk of chunks) {
    const { index } = chunk
    if (chunk.state === 'ACTIVE' || (chunk.state === 'VERIFIED' && !isStored(chunk))) setMember(job.active, index, true)
    if (index <= lastTouched && attemptsWanted(chunk) > 0) setMember(job.needsAttempt, index, true)
    if (index > lastTouched && chunk.state === 'DECIDED') setMember(job.reusedAhead, index, true)
    if (isStored(chunk) && attemptsIn(chunk, 'COMMITTED').length > 0) setLate(job, chunk, true)
  }
  writable(job).freshFrom = lastTouched + 1
  skipReused(job)
}
