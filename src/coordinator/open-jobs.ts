// An open job takes further chunks until it is closed. To run for months, it releases the chunks that its owner has
// consumed long ago: only their keys and the job's counters remain, and `job.chunks` has holes in their places.
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { ChunkRef } from '../model/pending-hash.ts'
import { jobEnded } from '../model/states.ts'
import type { ConsumedEvents } from './events.ts'
import { newChunk, isJobRunning, type Job, type JobRecord, type OpenState } from './job-state.ts'
import { firstQuorum } from './scheduling/attempts.ts'
import { BATCHES, CHUNK_KEYS, CHUNKS, FEED, LONG_LISTS, RESULTS } from './tables.ts'
import type { Turn } from './turn.ts'

/** @throws NS_E_JOB_STATE for a job that was not submitted as an open one */
export function openStateOf({ id, open }: JobRecord): OpenState {
  if (open !== undefined) return open
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} is not an open job`, {
    remedy: 'start one with "nightshift job run --open"'
  })
}

/** @throws NS_E_JOB_STATE for a job that waits for others */
export function requireStarted({ id, isWaiting, spec: { after = [] } }: JobRecord): void {
  if (isWaiting === true)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} takes no chunks while it waits for ${after.join(' and ')}`, {
      remedy: `add them after: ${after.map(other => `nightshift job wait ${other}`).join(' && ')}`
    })
}

/** @throws NS_E_JOB_STATE, or NS_E_TOO_LARGE if the job cannot hold `count` more chunks */
export function requireSpaceFor(job: Job, count: number): void {
  const { id, state, chunkCount, stopping } = job.record
  const { isClosed, released } = openStateOf(job.record)
  if (isClosed === true)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} is closed, and takes no more chunks`, {
      remedy: 'start another open job, with another name'
    })
  if (!isJobRunning(job) || stopping !== undefined)
    throw new NightshiftError(
      'NS_E_JOB_STATE',
      `job ${id} takes no chunks now: it is ${stopping ? 'stopping' : state}`,
      {
        remedy: jobEnded(state) || stopping ? `once it has ended: nightshift job retry ${id}` : 'add them once it runs'
      }
    )
  if (chunkCount - released + count > LIMITS.chunksPerJob)
    throw new NightshiftError('NS_E_TOO_LARGE', `job ${id} would hold more than ${LIMITS.chunksPerJob} chunks`, {
      remedy: `consume its results first, with an SDK or "nightshift job results ${id} --consume --out DIR"`
    })
  if (chunkCount + count > LIMITS.chunksPerOpenJob)
    throw new NightshiftError('NS_E_TOO_LARGE', `job ${id} would have had over ${LIMITS.chunksPerOpenJob} chunks`, {
      remedy: 'close it, and start another open job'
    })
}

/** Enough of a chunk's hash to tell other data under its key. Keys stay as long as their job. */
export function keyDigestOf({ sha256 }: Pick<ChunkRef, 'sha256'>): string {
  return sha256.slice(0, 16)
}

/** Appends chunks whose keys are new. */
export function appendChunks(turn: Turn, job: Job, inputs: readonly ChunkRef[]): void {
  const { record } = job
  requireSpaceFor(job, inputs.length)
  for (const input of inputs) {
    const chunk = newChunk(record.chunkCount++, input, firstQuorum(job))
    job.chunks[chunk.index] = chunk
    turn.saveChunk(job, chunk)
    turn.write(CHUNK_KEYS.put([record.id, input.key ?? ''], [chunk.index, keyDigestOf(input)]))
  }
}

/** @throws NS_E_USAGE for a cursor that the job has not reached */
export function consumeEvents(turn: Turn, job: Job, cursor: number): void {
  const open = openStateOf(job.record)
  requireCursor(job.record, cursor)
  open.cursor = Math.max(open.cursor, cursor)
  turn.saveJob(job)
  if (open.cursor - open.firstEvent >= LIMITS.consumedResults + RELEASE_STEP || exceedsQuota(turn, open))
    turn.effect({ kind: 'read-consumed', jobId: job.record.id })
}

export function requireCursor({ id, events = 0 }: JobRecord, cursor: number): void {
  if (cursor > events)
    throw new NightshiftError('NS_E_USAGE', `job ${id} has ${events} events, so ${cursor} is no cursor of it`, {
      remedy: 'pass the cursor of one of its events'
    })
}

export const hasReleasedResults = ({ open }: JobRecord): boolean => (open?.released ?? 0) > 0

/** @throws NS_E_BLOB_MISSING if the job has no output, because that would lack the results that it has released */
export function requireAllResults(record: JobRecord): void {
  if (!hasReleasedResults(record)) return
  const { id, open } = record
  throw new NightshiftError(
    'NS_E_BLOB_MISSING',
    `job ${id} has no assembled output, because ${open?.released} of its results were consumed and released`,
    { remedy: `use the copies that their reader has kept; "nightshift job get ${id} --partial" fetches the others` }
  )
}

/** Events that one pass releases. Each pass scans the job's batches. */
export const RELEASE_STEP = 1000

function exceedsQuota({ state }: Turn, { bytes, releasedBytes }: OpenState): boolean {
  return bytes - releasedBytes > (state.config.keepResultsBytes ?? Infinity)
}

/** Consumed results are a cache, like those of completed jobs. */
export function releaseForSpace(turn: Turn, bytes: number): void {
  for (const { record } of turn.state.unfinishedJobs)
    if (record.open !== undefined && record.open.cursor > record.open.firstEvent)
      turn.effect({ kind: 'read-consumed', jobId: record.id, bytes })
}

/** Releases the chunks of these events. A failed chunk stays for a retry. */
export function releaseConsumed(turn: Turn, job: Job, { from, entries, batches }: ConsumedEvents): void {
  const { id, open } = job.record
  if (open?.firstEvent !== from || !isJobRunning(job)) return
  for (const [position, { kind, chunk: index, epoch, bytes = 0 }] of entries) {
    const chunk = job.chunks[index]
    if (kind === 'accepted') {
      // it is not paid yet, or may have been revoked since the read
      if (chunk?.state !== 'DECIDED' || chunk.epoch !== epoch || job.doubtedChunks.has(index)) break
      Reflect.deleteProperty(job.chunks, index)
      turn.write(CHUNKS.delete([id, index]), RESULTS.delete([id, index]))
      for (let run = 1; run <= epoch; run++) turn.write(LONG_LISTS.delete([id, index, run]))
      open.released++
      open.lastReleased = Math.max(open.lastReleased, index)
    }
    turn.write(FEED.delete([id, position]))
    open.firstEvent = position + 1
    open.releasedBytes = bytes
  }
  if (open.firstEvent === from) return
  const isHere = (index: number): boolean => job.chunks[index] !== undefined
  for (const batch of batches) if (!batch.chunks.some(isHere)) turn.write(BATCHES.delete([id, batch.id]))
  for (const [name, paid] of job.paidChunks) {
    if (paid.some(isHere)) job.paidChunks.set(name, paid.filter(isHere))
    else job.paidChunks.delete(name)
  }
  turn.saveJob(job)
  turn.effect({ kind: 'read-consumed', jobId: id })
}
