import { type Reason, reason } from '../../model/reasons.ts'
import {
  agreedFiles,
  type Attempt,
  holdersOf,
  hostOf,
  type RevealedAttempt,
  revealedAttempts,
  undelivered
} from '../../coordinator/attempt.ts'
import type { ResultsHeld, ResultsStored } from '../../coordinator/events.ts'
import { chunkNumericClass } from '../comparability.ts'
import { mayRun } from '../../coordinator/scheduling/eligibility.ts'
import { type Chunk, chunksAt, type Job } from '../../coordinator/job-state.ts'
import type { AwaitedFiles, CoordinatorState } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive, plannedReplicas } from '../policy.ts'

// A worker says itself how large its files are, and has time for all that: more than a day. So they are fetched apart
// from what others wait for, and do not keep a job from its end.

/** Results whose files are fetched from one host at a time for a result checker. Each may take gigabytes here. */
const AT_A_TIME = 4

/** Fetches the files of a result from workers that gave it. */
export function askForFiles(turn: Turn, job: Job, chunk: Chunk, holders: readonly RevealedAttempt[]): void {
  const [first] = holders
  const value = first?.result.value ?? ''
  for (const holder of holders) if (!hasFilesHere(turn.state, holder)) awaitedOf(turn, holder).state = 'asked'
  turn.effect({
    kind: 'fetch-results',
    jobId: job.record.id,
    chunk: chunk.index,
    value,
    // the first has a head start that grows with the size, and the files of a trusted one are never overdue
    from: [...holders].sort((a, b) => Number(b.trusted) - Number(a.trusted)).map(({ worker }) => worker),
    files: agreedFiles(holdersOf(chunk, value)) ?? [],
    ...(first?.state === 'REVEALED' && !first.trusted ? { unacceptedOf: hostOf(first) } : {})
  })
}

/** Files that were neither asked for nor needed for so long are not late by that, milliseconds. */
const UNNEEDED_MS = 10_000

function awaitedOf({ state, now }: Turn, { result }: RevealedAttempt): AwaitedFiles {
  const known = state.awaitedFiles.get(result)
  const goesOn = known !== undefined && (known.state !== 'wanted' || now - known.seenAt < UNNEEDED_MS)
  const awaited: AwaitedFiles = goesOn ? known : { since: now, seenAt: now, state: 'wanted' }
  awaited.seenAt = now
  state.awaitedFiles.set(result, awaited)
  return awaited
}

/**
 * True when a result checker can have the files of a value. Else they are asked for.
 * @param before by host: its results that are waited for before this one
 */
export function bringFiles(turn: Turn, job: Job, chunk: Chunk, value: string, before: Map<string, number>): boolean {
  const holders = holdersOf(chunk, value)
  if (holders.some(holder => hasFilesHere(turn.state, holder))) return true
  for (const holder of holders) {
    const count = before.get(hostOf(holder)) ?? 0
    before.set(hostOf(holder), count + 1)
    if (awaitedOf(turn, holder).state === 'wanted' && count < AT_A_TIME) askForFiles(turn, job, chunk, [holder])
  }
  return false
}

function hasFilesHere({ self, awaitedFiles }: CoordinatorState, { worker, result }: RevealedAttempt): boolean {
  return worker === self || result.files?.length === 0 || awaitedFiles.get(result)?.state === 'here'
}

/** True while the files of a result are waited for. @param since they were by then already */
export function owesFiles({ awaitedFiles }: CoordinatorState, { result }: RevealedAttempt, since = Infinity): boolean {
  const awaited = awaitedFiles.get(result)
  return awaited !== undefined && awaited.state !== 'here' && awaited.since <= since
}

export function noteFilesHere(turn: Turn, chunk: Chunk, value: string): void {
  for (const holder of holdersOf(chunk, value)) awaitedOf(turn, holder).state = 'here'
}

export function onResultsHeld({ awaitedFiles }: CoordinatorState, job: Job, held: ResultsHeld): void {
  for (const { worker, result } of chunksAt(job, [held.chunk]).flatMap(revealedAttempts)) {
    const awaited = awaitedFiles.get(result)
    if (awaited !== undefined && held.from.includes(worker)) awaited.isHeld = held.isHeld
  }
}

const NO_ROOM = reason(
  'COORDINATOR_FULL',
  'a result of a stranger is too large to be checked now, as a host gets half of the free disk of the coordinator ' +
    'at most: free some space there, or trust the worker with "coordinator --trust <peer>"'
)

/** The reason where files were asked for a job's result checker, and all of them wait for room. */
export function whyFilesAreHeld(state: CoordinatorState, job: Job): Reason | undefined {
  const asked = chunksAt(job, job.resultChecksDue.keys())
    .flatMap(revealedAttempts)
    .filter(attempt => isAsked(state, attempt))
  return asked.length > 0 && asked.every(({ result }) => state.awaitedFiles.get(result)?.isHeld) ? NO_ROOM : undefined
}

/** Files may take as long as a task may run, and a minute more. */
export function filesDueMs({ record }: Job): number {
  return record.spec.config.taskTimeout * 1000 + 60_000
}

/** Files wait while the coordinator is away, or its disk is full. */
export function readyForFilesSince({ isFull, heardSince, fullUntil = 0 }: CoordinatorState, now: number): number {
  return isFull === true ? now : Math.max(heardSince, fullUntil)
}

/** They may take so many times longer for each further host that has had such files: they may really be large. */
const PATIENCE = 4

/**
 * The results of a chunk whose files have not come in that time, while another worker is idle.
 * @param idle workers that have nothing else to do
 */
export function overdueFiles({ state, now }: Turn, job: Job, chunk: Chunk, idle: readonly string[]): ResultsStored[] {
  const leastMs = filesDueMs(job)
  const readySince = readyForFilesSince(state, now)
  const isOver = ({ result }: RevealedAttempt, ms: number): boolean => {
    const awaited = state.awaitedFiles.get(result)
    return awaited?.state === 'asked' && now - Math.max(awaited.since, readySince) > ms
  }
  const late = revealedAttempts(chunk).filter(attempt => isOver(attempt, leastMs))
  return [...new Set(late.map(({ result }) => result.value))].flatMap(value => {
    // one that gave the value later was not asked for its files, and may well have them
    const all = holdersOf(chunk, value)
    const holders = all.filter(holder => isAsked(state, holder))
    const unavailableAt = holders.map(({ worker }) => worker)
    const mostMs = leastMs * PATIENCE ** (hostsOf(holders) - 1 + hostsOf(undelivered(chunk)))
    const isOverdue =
      !holders.some(({ trusted }) => trusted) &&
      !all.some(holder => hasFilesHere(state, holder)) &&
      holders.some(holder => isOver(holder, mostMs)) &&
      idle.some(peer => !unavailableAt.includes(peer) && couldStepIn(state, job, chunk, holders, peer))
    const about = { jobId: job.record.id, chunk: chunk.index, value }
    return isOverdue ? [{ kind: 'results-stored', ...about, stored: false, unavailableAt }] : []
  })
}

function isAsked({ awaitedFiles }: CoordinatorState, { result }: RevealedAttempt): boolean {
  return awaitedFiles.get(result)?.state === 'asked'
}

/**
 * True for a worker that may run the chunk, or has run it where the results that are not waited for can decide it. Else
 * slow honest workers would be given up for each other, until none may have the chunk.
 */
function couldStepIn(state: CoordinatorState, job: Job, chunk: Chunk, slow: readonly Attempt[], peer: string): boolean {
  const rest = { ...chunk, attempts: chunk.attempts.filter(attempt => !slow.includes(attempt)) }
  const worker = state.workers.get(peer)
  if (worker !== undefined && mayRun(job, rest, worker, Infinity)) return true
  const results = revealedAttempts(rest).filter(attempt => attempt.trusted || !isAsked(state, attempt))
  const isEnough =
    results.some(({ trusted }) => trusted) ||
    results.length >= plannedReplicas(job) ||
    (isAdaptive(job) && canRunReference(state, job, chunkNumericClass(rest)))
  return isEnough && results.some(attempt => attempt.worker === peer)
}

function hostsOf(attempts: readonly Attempt[]): number {
  return new Set(attempts.map(hostOf)).size
}
