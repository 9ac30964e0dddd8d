import { counted } from '../../model/labels.ts'
import { attemptKey, parseAttempt } from '../../model/task.ts'
import { attemptsIn, hostOf } from '../attempt.ts'
import { type AttemptContext, type Chunk, chunksAt, idOf, type Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { maxColluders } from '../verification/collusion/unable-hosts.ts'
import { failChunk } from './attempts.ts'

// A chunk can take its machine down, for example by exhausting its memory. But machines also go down by themselves, and
// with tasks of hours many runs are lost that way. So a chunk is blamed only if it loses far more than the others.

/** The chance that a job gives up a harmless chunk. */
const FALSE_ALARM = 0.01
/** Losses after which a chunk is named, and kept apart from other suspects. */
const SUSPECT_LOSSES = 2
/** After its first four losses a chunk's workers are drawn at random, so that not all of these can collude. */
const MAX_HOSTS_NEEDED = 12
const MAX_LISTED_LOSSES = 32

/** Call before ending an attempt whose worker has vanished, or has come back without it. */
export function noteLostMachine({ state }: Turn, found: AttemptContext): void {
  const { job, chunk, attempt } = found
  const worker = state.workers.get(attempt.worker)
  const wasRunning = attempt.state === 'RUNNING' && worker?.inFlight.begunAt(attemptKey(idOf(found))) !== undefined
  const hasOtherCause =
    worker?.draining === true || attempt.pausedAt !== undefined || state.ephemeral.has(attempt.worker)
  // with a checkpoint, the chunk gets further each time
  if (!wasRunning || hasOtherCause || attempt.savedMs !== undefined) return
  job.record.lostRuns = (job.record.lostRuns ?? 0) + 1
  chunk.lostOn = [...(chunk.lostOn ?? []), { host: hostOf(attempt), epoch: attempt.epoch }].slice(-MAX_LISTED_LOSSES)
}

/** The worker has returned with the attempt after all. */
export function retractLostMachine({ job: { record }, chunk, attempt }: AttemptContext): void {
  const others = chunk.lostOn?.filter(({ epoch }) => epoch !== attempt.epoch)
  if (others === undefined || others.length === chunk.lostOn?.length) return
  chunk.lostOn = others
  record.lostRuns = (record.lostRuns ?? 1) - 1
}

/** Fails a chunk whose losses are no coincidence. The coordinator does not try it, as it would go down too. */
export function giveUpIfFatal(turn: Turn, job: Job, chunk: Chunk): void {
  const losses = chunk.lostOn?.length ?? 0
  if (losses <= SUSPECT_LOSSES || !isSuspect(chunk) || !isImprobable(job, chunk, losses)) return
  const hostsNeeded = Math.min(MAX_HOSTS_NEEDED, Math.floor(maxColluders(turn.state, job, chunk)) + 1)
  if (hostsLostBy(chunk) >= Math.max(2, hostsNeeded))
    failChunk(turn, job, chunk, 'TAKES_MACHINES_DOWN', lossText(chunk))
}

function isImprobable({ record }: Job, { epoch: runs }: Chunk, losses: number): boolean {
  const { lostRuns = 0, executions, chunkCount } = record
  const usualLossRate = (lostRuns - losses + 1) / (Math.max(0, executions - runs) + 2)
  return chunkCount * usualLossRate ** losses <= FALSE_ALARM
}

function isSuspect(chunk: Chunk): boolean {
  return (chunk.lostOn?.length ?? 0) >= SUSPECT_LOSSES && attemptsIn(chunk, 'COMMITTED', 'REVEALED').length === 0
}

/** True if the worker runs another suspect. Both would be lost again, and the harmless one blamed too. */
export function meetsOtherSuspect({ jobs }: CoordinatorState, chunk: Chunk, worker: WorkerView): boolean {
  if (!isSuspect(chunk)) return false
  return [...worker.inFlight].some(key => {
    const id = parseAttempt(key)
    const other = jobs.get(id.jobId)?.chunks[id.chunk]
    return other !== undefined && isSuspect(other)
  })
}

function hostsLostBy({ lostOn = [] }: Chunk): number {
  return new Set(lostOn.map(({ host }) => host)).size
}

function lossText(chunk: Chunk): string {
  const times = counted(chunk.lostOn?.length ?? 0, 'time')
  return `a machine went down while running it, ${times} on ${counted(hostsLostBy(chunk), 'host')}`
}

/** Names a chunk that may be taking machines down, before it is given up. */
export function lostMachinesWarning(job: Job): string | undefined {
  const losses = job.record.lostRuns ?? 0
  const isNamed = (chunk: Chunk): boolean => {
    const own = chunk.lostOn?.length ?? 0
    return isSuspect(chunk) && own > SUSPECT_LOSSES && 2 * own > losses
  }
  const chunk = losses === 0 ? undefined : chunksAt(job, [...job.active, ...job.needsAttempt]).find(isNamed)
  return chunk === undefined ? undefined : `chunk ${chunk.index} may be at fault: ${lossText(chunk)}`
}
